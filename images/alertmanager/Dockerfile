# Alertmanager from the Debian package, with the layout of the official image. alertmanager and amtool are
# on PATH, and the data is in /alertmanager, which is owned by the user "nobody".
ARG RELEASE
FROM warren/debian:${RELEASE}
ARG SERIES

# The package calls the binary prometheus-alertmanager, so add a link with the name that the official image
# uses.
RUN printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d \
 && chmod 0755 /usr/sbin/policy-rc.d \
 && apt-get update -q \
 && apt-get install -q -y --no-install-recommends "prometheus-alertmanager${SERIES:+=$SERIES.*}" \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt \
 && ln -s prometheus-alertmanager /usr/bin/alertmanager \
 && install -d -o 65534 -g 65534 /alertmanager

WORKDIR /alertmanager
USER 65534:65534
EXPOSE 9093
CMD ["alertmanager", "--config.file=/etc/prometheus/alertmanager.yml", "--storage.path=/alertmanager"]
