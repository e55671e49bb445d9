# keepalived from the Debian package. iproute2 is included to find the interface that has a given address.
ARG RELEASE
FROM warren/debian:${RELEASE}

RUN printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d \
 && chmod 0755 /usr/sbin/policy-rc.d \
 && apt-get update -q \
 && apt-get install -q -y --no-install-recommends keepalived iproute2 \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt

ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
CMD ["keepalived", "--dont-fork", "--log-console"]
