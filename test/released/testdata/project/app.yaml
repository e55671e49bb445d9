# yaml-language-server: $schema=.warren/app.schema.json
# Users, queues and policies, in the format of RabbitMQ's definitions. `warren up` declares them.
users:
  - name: app # The password is generated. `warren output amqpUrl` prints a URL that includes it.

permissions:
  - {user: app, configure: .*, write: .*, read: .*}

# Quorum queues are replicated. A queue without a type is a classic queue and exists on only one node, as in
# stock RabbitMQ. The same applies to queues that your applications declare, unless they set x-queue-type.
queues:
  - {name: orders, type: quorum}
  - {name: dead-letters, type: quorum}
  - {name: invoices, type: classic}
  - {name: events, type: stream}

exchanges:
  - {name: shop, type: direct}

bindings:
  - {source: shop, destination: orders, routing_key: order}

policies:
  # A message that fails 20 times is moved to dead-letters. Without this policy, RabbitMQ would drop it.
  - name: orders
    pattern: ^orders$
    definition:
      dead-letter-exchange: ""
      dead-letter-routing-key: dead-letters
      dead-letter-strategy: at-least-once
      overflow: reject-publish
  # A dead-lettered message keeps its delivery count. With the default delivery limit, RabbitMQ would drop it
  # after one more failed delivery.
  - name: dead-letters
    pattern: ^dead-letters$
    definition: {delivery-limit: 1000000}
