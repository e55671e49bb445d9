# RabbitMQ from the Debian packages, set up like the official image. The user is rabbitmq, the server and
# its command-line tools are on PATH, the home directory is /var/lib/rabbitmq, and the log goes to standard
# output.
ARG RELEASE
FROM warren/debian:${RELEASE}
# Pin the series, because Debian's testing release moves on, and a node's data cannot be upgraded to every
# series.
ARG SERIES

# policy-rc.d prevents the package from starting a broker during the build. The image must not contain an
# Erlang cookie, because everyone with the image would know it.
RUN printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d \
 && chmod 0755 /usr/sbin/policy-rc.d \
 && apt-get update -q \
 && apt-get install -q -y --no-install-recommends "rabbitmq-server${SERIES:+=$SERIES.*}" util-linux \
      ca-certificates \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt \
           /var/lib/rabbitmq/.erlang.cookie /var/lib/rabbitmq/mnesia /var/log/rabbitmq/* \
 && mkdir -p /etc/rabbitmq/conf.d \
 && chown -R rabbitmq:rabbitmq /var/lib/rabbitmq /etc/rabbitmq

# The directory with the plain scripts comes first on PATH. Debian's wrappers in /usr/sbin change the user
# and the working directory, which the scripts in the official image do not. HOME is set so that every user
# in the container finds the Erlang cookie.
ENV PATH=/usr/lib/rabbitmq/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    HOME=/var/lib/rabbitmq \
    LANG=C.UTF-8 \
    RABBITMQ_LOGS=-

WORKDIR /var/lib/rabbitmq
EXPOSE 4369 5672 15672 15692 25672
CMD ["setpriv", "--reuid=rabbitmq", "--regid=rabbitmq", "--init-groups", "rabbitmq-server"]
