# Provides libfaketime, which shifts the clock of any program that loads it. The library is copied into a
# node's container to inject clock faults.
ARG RELEASE
FROM warren/debian:${RELEASE}

RUN apt-get update -q \
 && apt-get install -q -y --no-install-recommends libfaketime \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt \
 && cp /usr/lib/*/faketime/libfaketimeMT.so.1 /usr/local/lib/warren-clock.so

CMD ["true"]
