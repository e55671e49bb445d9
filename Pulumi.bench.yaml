# Like dev, on other ports. `warren-lab bench` deploys and deletes this stack for measurements that need one.
config:
  warren:protect: false # leave this out of a stack that has messages to lose
  warren:image: warren/rabbitmq:4.3
  warren:haproxyImage: warren/haproxy:3.2
  warren:nodes: 3
  warren:memoryLimit: 1GiB
  warren:ports:
    amqp: 28500
    management: 28520
    loadBalancerAmqp: 28540
    loadBalancerManagement: 28541
    stats: 28542
