queues:
  - {name: journey, type: quorum}
