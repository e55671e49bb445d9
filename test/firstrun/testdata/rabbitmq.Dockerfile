# Gives Debian's RabbitMQ the layout of the official image. The server is in /opt/rabbitmq, its user has ID
# 999, the data directory is a volume, and the log is not redirected. An official image is left unchanged.
ARG IMAGE
FROM ${IMAGE}

RUN if [ -d /usr/lib/rabbitmq/lib ]; then \
      mv /usr/lib/rabbitmq/lib/rabbitmq_server-* /opt/rabbitmq \
   && rm -rf /usr/lib/rabbitmq /usr/sbin/rabbitmq* \
   && groupmod --non-unique --gid 999 rabbitmq \
   && usermod --non-unique --uid 999 --gid 999 rabbitmq \
   && chown -R rabbitmq:rabbitmq /var/lib/rabbitmq /etc/rabbitmq /var/log/rabbitmq \
   && chmod 1777 /var/lib/rabbitmq /etc/rabbitmq /etc/rabbitmq/conf.d /var/log/rabbitmq \
   && printf 'loopback_users.guest = false\nlog.console = true\n' >/etc/rabbitmq/conf.d/10-defaults.conf \
   && echo '[rabbitmq_management,rabbitmq_prometheus].' >/etc/rabbitmq/enabled_plugins; \
    fi

ENV PATH=/opt/rabbitmq/sbin:$PATH RABBITMQ_LOGS= RUNNING_UNDER_SYSTEMD=true
VOLUME /var/lib/rabbitmq
WORKDIR /
