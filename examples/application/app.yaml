# The definitions for the dev stack, in RabbitMQ's definitions format. See docs/application.md.
#
# They declare a direct exchange that is bound to a quorum queue with three replicas. The queue holds up to
# 10,000 messages and rejects any more. Messages that cannot be processed go to a dead-letter queue instead
# of being dropped or redelivered forever.
users:
  # The stack generates the password. Run `warren output users` to see it.
  - name: app

# The user may declare and use any queue or exchange. docs/application.md shows narrower permissions.
permissions:
  - user: app
    vhost: /
    configure: .*
    write: .*
    read: .*

exchanges:
  - name: ha_exchange
    vhost: /
    type: direct
  - name: ha_dlx
    vhost: /
    type: fanout

queues:
  # A quorum queue without further arguments needs only one line: - {name: orders, type: quorum}
  - name: ha_queue
    vhost: /
    arguments:
      x-queue-type: quorum
      x-quorum-initial-group-size: 3
      x-max-length: 10000
      x-overflow: reject-publish
      # This is the default since RabbitMQ 4.0. Older series redeliver forever.
      x-delivery-limit: 20
      x-dead-letter-exchange: ha_dlx
      # Remove a message only after the dead-letter queue has confirmed it. This requires reject-publish.
      x-dead-letter-strategy: at-least-once
  # This queue has neither a dead-letter exchange nor a delivery limit, so it keeps messages that fail.
  - name: ha_dead_letters
    vhost: /
    arguments:
      x-queue-type: quorum
      x-quorum-initial-group-size: 3

bindings:
  - source: ha_exchange
    vhost: /
    destination: ha_queue
    routing_key: ha_route
  - source: ha_dlx
    vhost: /
    destination: ha_dead_letters
