# Gives Debian's HAProxy the layout of the official image, where the binary is in /usr/local/sbin and runs
# with user ID 99. An official image is left unchanged.
ARG IMAGE
FROM ${IMAGE}

USER root
RUN if [ -x /usr/sbin/haproxy ]; then \
      mv /usr/sbin/haproxy /usr/local/sbin/ \
   && groupmod --non-unique --gid 99 haproxy \
   && usermod --non-unique --uid 99 --gid 99 haproxy \
   && chown -R haproxy:haproxy /var/lib/haproxy; \
    fi

USER haproxy
WORKDIR /var/lib/haproxy
