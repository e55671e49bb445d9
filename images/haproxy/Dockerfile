# HAProxy from the Debian package, with the layout of the official image. The user is haproxy, and the
# configuration is in /usr/local/etc/haproxy.
ARG RELEASE
FROM warren/debian:${RELEASE}
ARG SERIES

RUN printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d \
 && chmod 0755 /usr/sbin/policy-rc.d \
 && apt-get update -q \
 && apt-get install -q -y --no-install-recommends "haproxy${SERIES:+=$SERIES.*}" \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt \
 && mkdir -p /usr/local/etc/haproxy

ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# On SIGUSR1, HAProxy stops listening and waits for the open sessions to finish.
STOPSIGNAL SIGUSR1
CMD ["haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]
