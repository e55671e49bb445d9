# The same as dev, but on different ports. `warren-lab bench` deploys and deletes this stack for benchmarks
# that need a stack of their own.
config:
  warren:protect: false # Remove this line for a stack whose messages matter.
  warren:image: warren/rabbitmq
  warren:haproxyImage: warren/haproxy:3.2
  warren:application: examples/application/app.yaml
  warren:nodes: 3
  warren:memoryLimit: 1GiB
  warren:ports:
    amqp: 28500
    management: 28520
    loadBalancerAmqp: 28540
    loadBalancerManagement: 28541
    stats: 28542
