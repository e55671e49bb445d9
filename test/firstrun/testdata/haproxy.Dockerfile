# Rearranges Debian's HAProxy like the official image: the program is in /usr/local/sbin, and runs as a user with
# the ID 99. An official image is left as it is.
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
