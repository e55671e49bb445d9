# The tutorial's own cluster: an old series with a RAM node, and autoheal.
config:
  warren:protect: false # leave this out of a stack that has messages to lose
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
  # 1,000 above those of dev, so that both can run side by side.
  warren:ports:
    amqp: 6672
    management: 16672
    loadBalancerAmqp: 6671
    loadBalancerManagement: 16671
    stats: 9404
  # The tutorial's own queue, so that its scripts work.
  warren:application: examples/application/tutorial.yaml
