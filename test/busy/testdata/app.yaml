# The part of the busy cluster that its operator has declared. The applications create the rest.
users:
  - name: app
  # A device may only have one connection, so any other login as this user can lock the device out.
  - name: device
    limits: {max-connections: 1}

permissions:
  - {user: app, configure: .*, write: .*, read: .*}
  - {user: device, configure: ^$, write: ^amq\.topic$, read: ^$}

queues:
  - {name: orders, type: quorum}
  - {name: invoices, type: quorum}
  - {name: dead-letters, type: quorum}

policies:
  - name: orders
    pattern: ^orders$
    definition:
      dead-letter-exchange: ""
      dead-letter-routing-key: dead-letters
      dead-letter-strategy: at-least-once
      overflow: reject-publish
  - name: dead-letters
    pattern: ^dead-letters$
    definition: {delivery-limit: 1000000}
