users:
  - name: app
permissions:
  - {user: app, configure: .*, write: .*, read: .*}
queues:
  - {name: returns, type: quorum}
