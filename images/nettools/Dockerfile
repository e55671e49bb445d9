# Packet filtering and traffic shaping tools. The container joins the network namespace of the container
# that it disrupts.
ARG RELEASE
FROM warren/debian:${RELEASE}

RUN apt-get update -q \
 && apt-get install -q -y --no-install-recommends iptables iproute2 iputils-ping \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt

COPY netfault /usr/local/bin/

CMD ["sleep", "infinity"]
