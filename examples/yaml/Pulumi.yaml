name: mail
description: A RabbitMQ cluster deployed by Warren from Pulumi YAML
runtime: yaml

config:
  image: {default: ""} # A new cluster gets Warren's default image, and keeps its series.
  haproxyImage: {default: "haproxy:3.2.31"}
  ports: {type: object, default: {}}

resources:
  messages:
    type: warren:Cluster
    properties:
      protect: false # Omit this for a cluster whose messages matter.
      memoryLimit: 512MiB
      image: ${image}
      haproxyImage: ${haproxyImage}
      ports: ${ports}
      definitions:
        users: [{name: mail}]
        permissions: [{user: mail, configure: ^outbox$, write: .*, read: ^outbox$}]
        queues: [{name: outbox, type: quorum}]

outputs:
  amqpUrl: ${messages.amqpUrl}
