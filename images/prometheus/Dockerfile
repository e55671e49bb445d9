# Prometheus from the Debian package, with the layout of the official image. prometheus and promtool are on
# PATH, and the data is in /prometheus, which is owned by the user "nobody".
ARG RELEASE
FROM warren/debian:${RELEASE}
ARG SERIES

RUN printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d \
 && chmod 0755 /usr/sbin/policy-rc.d \
 && apt-get update -q \
 && apt-get install -q -y --no-install-recommends "prometheus${SERIES:+=$SERIES.*}" \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt \
 && install -d -o 65534 -g 65534 /prometheus

WORKDIR /prometheus
USER 65534:65534
EXPOSE 9090
CMD ["prometheus", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]
