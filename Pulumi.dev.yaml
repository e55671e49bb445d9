# Three nodes on the tutorial's ports.
config:
  warren:protect: false # Remove this line for a stack whose messages matter.
  # These are local tags of the official images. Without a registry, `make up` builds substitutes.
  # A new stack gets the newest available series, and keeps it. To upgrade, add a tag such as 4.4.
  warren:image: warren/rabbitmq
  warren:haproxyImage: warren/haproxy:3.2
  warren:application: examples/application/app.yaml
  warren:nodes: 3
  warren:memoryLimit: 1GiB
  warren:ports:
    amqp: 5672 # The other nodes use 5673 and 5674.
    management: 15672
    loadBalancerAmqp: 5671
    loadBalancerManagement: 15671
    stats: 8404
