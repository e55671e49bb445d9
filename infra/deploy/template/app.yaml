# yaml-language-server: $schema=.warren/app.schema.json
# Users, queues and policies, in the format of RabbitMQ's definitions. `warren up` declares them.
users:
  - name: app # its password is generated, and is in the output amqpUrl

permissions:
  - {user: app, configure: .*, write: .*, read: .*}

# Quorum queues are replicated. A queue without a type is classic and lives on one node, as in stock RabbitMQ.
# That includes the queues that your applications declare, unless they set x-queue-type.
queues:
  - {name: orders, type: quorum}
  - {name: dead-letters, type: quorum}

policies:
  # A message that fails 20 times goes to dead-letters. Without this, RabbitMQ would drop it.
  - name: orders
    pattern: ^orders$
    definition:
      dead-letter-exchange: ""
      dead-letter-routing-key: dead-letters
      dead-letter-strategy: at-least-once
      overflow: reject-publish
  # A dead letter brings its failures along. With the usual limit, one more would drop it.
  - name: dead-letters
    pattern: ^dead-letters$
    definition: {delivery-limit: 1000000}
