# Packet filters and traffic shaping, for a container that joins the network namespace of another one.
ARG RELEASE
FROM warren/debian:${RELEASE}

RUN apt-get update -q \
 && apt-get install -q -y --no-install-recommends iptables iproute2 iputils-ping \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt

COPY netfault /usr/local/bin/

CMD ["sleep", "infinity"]
