# The application of stack dev, in the format of RabbitMQ's definitions: docs/application.md.
#
# A direct exchange, a quorum queue of three replicas that holds 10,000 messages and rejects further ones, and
# the binding between them. Messages that can't be processed go to a dead-letter queue instead of being dropped
# or redelivered without end.
users:
  # Its password is the stack's: `warren output users`.
  - name: app

permissions:
  - user: app
    vhost: /
    configure: ^ha_
    write: ^ha_
    read: ^ha_

exchanges:
  - name: ha_exchange
    vhost: /
    type: direct
  - name: ha_dlx
    vhost: /
    type: fanout

queues:
  - name: ha_queue
    vhost: /
    arguments:
      x-queue-type: quorum
      x-quorum-initial-group-size: 3
      x-max-length: 10000
      x-overflow: reject-publish
      # The default since RabbitMQ 4.0. Older series redeliver without end.
      x-delivery-limit: 20
      x-dead-letter-exchange: ha_dlx
      # A message leaves this queue only once the dead-letter queue has confirmed it. Requires reject-publish.
      x-dead-letter-strategy: at-least-once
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

policies:
  # Since RabbitMQ 4.3, dead letters arrive with their count of failed deliveries. With the usual limit of 20, the
  # first reader that gives one back would delete it.
  - name: ha_dead_letters
    vhost: /
    pattern: ^ha_dead_letters$
    apply-to: queues
    definition: {delivery-limit: 1000000}
