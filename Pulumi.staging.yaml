# Five nodes. A queue survives the loss of two only if it asks for five replicas. Those of app.yaml have three.
# Clients must use TLS. There is a Prometheus.
# The ports are 2,000 above those of dev, plus ports.tlsOffset.
config:
  warren:protect: false # leave this out of a stack that has messages to lose
  warren:image: warren/rabbitmq:4.3
  warren:haproxyImage: warren/haproxy:3.2
  warren:nodes: 5
  warren:memoryLimit: 768MiB
  warren:memoryHighWatermark: 0.5
  warren:diskFreeLimit: 1GB
  warren:heartbeatSeconds: 30
  warren:connectionMax: 1024
  warren:logLevel: warning
  warren:monitoring: true
  warren:tls: required
  warren:ports:
    amqp: 7672
    management: 17672
    loadBalancerAmqp: 7671
    loadBalancerManagement: 17671
    stats: 10404
    prometheus: 11090
    alertmanager: 11093
