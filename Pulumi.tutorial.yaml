# The cluster from the tutorial, which uses an old RabbitMQ series, a RAM node and autoheal.
config:
  warren:protect: false # Remove this line for a stack whose messages matter.
  warren:image: warren/rabbitmq:3.10
  warren:haproxyImage: warren/haproxy:3.2
  warren:nodes: 3
  warren:nodeTypes:
    rabbit2: ram
  warren:partitionHandling: autoheal
  warren:memoryHighWatermark: 0.6
  warren:diskFreeLimit: 2GB
  warren:heartbeatSeconds: 60
  warren:connectionMax: 4096
  warren:logLevel: info
  # The ports are those of dev plus 1,000, so that both stacks can run side by side.
  warren:ports:
    amqp: 6672
    management: 16672
    loadBalancerAmqp: 6671
    loadBalancerManagement: 16671
    stats: 9404
  # Declare the queue exactly as the tutorial does, so that its scripts work.
  warren:application: examples/application/tutorial.yaml
