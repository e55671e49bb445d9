# yaml-language-server: $schema=.warren/stack.schema.json
config:
  # While this is true, `warren up` asks for confirmation, and `warren down` and `warren verify` refuse to run.
  warren:protect: "false"
  # To upgrade RabbitMQ, change the image. The only way to downgrade is to restore a backup.
  warren:image: "warren/rabbitmq:4.3"
  warren:haproxyImage: "warren/haproxy:3.2"
  warren:nodes: "3"
  warren:ports: {amqp: 24672, management: 25172, loadBalancerAmqp: 24670, loadBalancerManagement: 25170, loadBalancerAmqpTls: 24671, loadBalancerManagementTls: 25171, stats: 24404}
  warren:memoryLimit: 1GiB # per node
  warren:application: app.yaml
  # The address that the load balancer listens on. It uses ports 5672 and 15672, or 5671 and 15671 with TLS.
  warren:bindAddress: 127.0.0.1 # Use 0.0.0.0 to accept connections from other machines.
  warren:tls: "optional" # off, optional or required. Clients trust `warren output caCertificate`.
  warren:monitoring: "false" # Runs Prometheus and Alertmanager.
  warren:adminPassword:
    secure: v1:IIGQ7rTFluyA2/TS:T084/RI32F3krgGwE7pIOxlnDpa3NXXOKext2x2732F9l7EvKGzP
  warren:statsPassword:
    secure: v1:GGMd6pek7hR3Yani:oJcj+W3L7vfBnxfgz2396OZL239H61bqagevK4qvBCqDRRNOoNmL
  warren:userPasswords:
    app:
      secure: v1:mlQ9MWmQnEpCZyWi:MlJMavwyBoKu8xhscN63XW56bLFrNb16krAP1Ic=
  warren:erlangCookie:
    secure: v1:n6+QEO/eRR0F51ZT:L3bjf3JTcngShaUppWVA52szn/R35rMZP3am3Q9qar1JSqHXf/IXlzlkg1E7wHnsqg==
encryptionsalt: v1:BqVQVXbVPNsC0JPtWPp6Pw==:v1:aWXWkIEETSvcLK7E:eCoDY9+Bbl3hpo6yIo9L+0Lc/XVKOA==
