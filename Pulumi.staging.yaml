# Five nodes, with TLS required and monitoring enabled. A queue survives the loss of two nodes only if it is
# declared with five replicas; the queues in app.yaml have three. The ports are those of dev plus 2,000, and
# ports.tlsOffset is added for TLS.
config:
  warren:protect: false # Remove this line for a stack whose messages matter.
  warren:image: warren/rabbitmq
  warren:haproxyImage: warren/haproxy:3.2
  warren:application: examples/application/app.yaml
  warren:nodes: 5
  warren:memoryLimit: 768MiB
  warren:memoryHighWatermark: 0.5
  warren:diskFreeLimit: 1GB
  warren:heartbeatSeconds: 30
  warren:connectionMax: 1024
  warren:logLevel: warning
  warren:monitoring:
    prometheusImage: warren/prometheus:3.5
    alertmanagerImage: warren/alertmanager:0.33
  warren:tls: required
  warren:ports:
    amqp: 7672
    management: 17672
    loadBalancerAmqp: 7671
    loadBalancerManagement: 17671
    stats: 10404
    prometheus: 11090
    alertmanager: 11093
