name: warren
description: A highly available RabbitMQ cluster behind HAProxy
runtime:
  name: go
  options:
    # Keep the compiled program between commands, because linking it takes several seconds.
    buildTarget: ../.warren/bin/infra
main: infra
# The oldest version that Warren supports. Warren starts its containers in resource hooks, and needs a failed
# hook to fail the deployment, which it has only done since Pulumi 3.238.
requiredPulumiVersion: ">=3.250.0"
# `refresh: always` is not set, because a refresh needs every Docker engine.
# The program detects missing resources itself.

# `pulumi config` lists these settings, and Pulumi checks their types.
# See docs/configuration.md for the full list.
# Generated from topology/stackconfig/settings.go: go test ./topology/stackconfig -update
config:
  nodes:
    description: >-
      The number of nodes, from 3 to 15 and preferably odd. Alternatively, a list of nodes with the keys
      name, type, amqpPort, managementPort and host.
    default: 3
  image:
    type: string
    description: The RabbitMQ image. If it is not set, an existing stack keeps its series.
    default: ""
  haproxyImage:
    type: string
    description: The HAProxy image for the load balancer.
    default: "haproxy:3.2.31"
  series:
    type: string
    description: The RabbitMQ series, such as "4.4". Set it if the image's tag does not include the series.
    default: ""
  nodeTypes:
    type: object
    description: >-
      The type of each node by name, such as {rabbit2: ram}. RAM nodes require a series before 4.2. A node
      keeps the type that it had when it joined the cluster.
    default: {}
  plugins:
    type: array
    items: {type: string}
    description: RabbitMQ plugins to enable. The management and Prometheus plugins are always enabled.
    default: []
  pluginFiles:
    type: array
    items: {type: string}
    description: Paths of .ez archives that contain third-party plugins.
    default: []
  files:
    type: object
    description: Additional files for the nodes, as a map from the path in the container to the content.
    default: {}
  acceptLostFeatures:
    type: array
    items: {type: string}
    description: The features without which the stack may run if they fail the self-test.
    default: []
  protect:
    type: boolean
    description: Whether the stack is protected against accidental destruction and fault injection.
    default: true
  bindAddress:
    type: string
    description: The IP address of this machine on which ports are published.
    default: "127.0.0.1"
  ports:
    type: object
    description: >-
      The ports that are published on the host. On one machine, the second node uses the first node's
      ports plus one, and so on.
    default:
      mqtt: 1883
      stomp: 61613
      stream: 5552
      webMqtt: 8083
      webStomp: 61633
      stats: 8404
      prometheus: 9090
      alertmanager: 9093
      grafana: 3000
      tlsOffset: 100
  hosts:
    type: array
    items: {type: object}
    description: >-
      The machines that run the stack, each with the keys name, engine, address, zone, certPath,
      sshOptions and dataDirectory.
    default: []
  plaintextEngines:
    type: boolean
    description: Whether a deployment may use a tcp:// Docker engine on another machine without TLS.
    default: false
  virtualAddress:
    type: string
    description: >-
      A virtual IP address for the load balancers. It moves to another host when its current host fails.
    default: ""
  tls:
    type: string
    description: Whether clients must use TLS (required), may use it (optional) or cannot use it (off).
    default: ""
  tlsNames:
    type: array
    items: {type: string}
    description: >-
      The host names and IP addresses that clients use to reach the stack. They are included in its
      certificates.
    default: []
  tlsRenew:
    type: string
    description: An arbitrary string. Change it to renew all certificates.
    default: ""
  tlsLifetime:
    type: string
    description: The validity period of the certificates that the stack's own CA issues, such as 30d.
    default: "397d"
  tlsClientCaCertificate:
    type: string
    description: >-
      The certificate of the CA that signs your client certificates, in PEM format. Clients with such a
      certificate can log in without a password.
    default: ""
  tlsInterNode:
    type: boolean
    description: >-
      Whether nodes use TLS to communicate with each other. In a multi-host stack they always do, unless
      tls is off.
    default: false
  memoryLimit:
    type: string
    description: The memory limit of each node's container, at least 320MiB. Use none for no limit.
    default: "1GiB"
  memoryHighWatermark:
    description: >-
      The fraction of its memory at which a node raises a memory alarm, which blocks publishers in the
      whole cluster.
    default: 0.6
  diskFreeLimit:
    type: string
    description: >-
      The amount of free disk space below which a node raises a disk alarm, such as 1.5GB or 512MiB.
    default: ""
  dataDirectory:
    type: string
    description: A directory on each host in which the nodes store their data.
    default: ""
  failureDetection:
    type: string
    description: >-
      How quickly failures are detected. Use relaxed for slow networks, or stock for the defaults of
      RabbitMQ and HAProxy.
    default: "fast"
  autoRepair:
    type: boolean
    description: Whether nodes repair themselves, for example by restarting a replica that has crashed.
    default: true
  partitionHandling:
    type: string
    description: >-
      How nodes handle a network partition before RabbitMQ 4.3. One of autoheal, ignore and
      pause_minority.
    default: ""
  heartbeatSeconds:
    type: integer
    description: The AMQP heartbeat timeout that nodes propose to clients, in seconds.
    default: 60
  logLevel:
    type: string
    description: The log level of the nodes.
    default: "info"
  logFormat:
    type: string
    description: >-
      The log format of the nodes and of Warren's agent, a helper process in each node's container. With
      json, they log one JSON object per line.
    default: "text"
  logDriver:
    type: string
    description: The Docker log driver for all containers, such as local, journald or fluentd.
    default: "json-file"
  logOptions:
    type: object
    description: Options for the log driver. The default options apply only to the default driver.
    default: {}
  rabbitmqConf:
    type: string
    description: >-
      Lines to append to rabbitmq.conf. If they contain a password, set them with warren pulumi config set
      --secret.
    default: ""
  advancedConfig:
    type: object
    description: >-
      Settings for advanced.config, as a map from an Erlang application to comma-separated Erlang terms.
    default: {}
  monitoring:
    description: >-
      Whether the stack runs Prometheus and Alertmanager. Use true, or a map of monitoring settings.
    default: false
  username:
    type: string
    description: The administrator's username.
    default: "admin"
  application:
    description: >-
      The definitions file that declares your queues, exchanges and users. Also accepts a list of files.
    default: []
# End of what is generated.
