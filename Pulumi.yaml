name: warren
description: A highly available RabbitMQ cluster behind HAProxy
runtime:
  name: go
  options:
    # The program is kept between commands: to link it takes seconds.
    buildTarget: ../.warren/bin/infra
main: infra
# Older versions lack the error hooks that explain why a node does not start.
requiredPulumiVersion: ">=3.250.0"
# There is no `refresh: always`, because a refresh needs every engine. The program itself finds what is missing.

# `pulumi config` lists these settings, and Pulumi checks their types. docs/configuration.md has all.
# Generated from topology/stackconfig/settings.go: go test ./topology/stackconfig -update
config:
  nodes:
    description: >-
      how many, from 3 to 15, best an odd number; or a list of nodes, each with name, type, amqpPort,
      managementPort, host
    default: 3
  image:
    type: string
    description: the RabbitMQ image
    default: "warren/rabbitmq:4.3"
  haproxyImage:
    type: string
    description: the load balancer's image
    default: "warren/haproxy:3.2"
  series:
    type: string
    description: the RabbitMQ series, such as "4.3", if the image's tag does not contain it
    default: ""
  nodeTypes:
    type: object
    description: >-
      the types of nodes by name, such as {rabbit2: ram}, in series before 4.2. A node keeps the type with
      which it has joined
    default: {}
  plugins:
    type: array
    items: {type: string}
    description: RabbitMQ plugins, in addition to management and prometheus
    default: []
  pluginFiles:
    type: array
    items: {type: string}
    description: archives (.ez) with plugins that do not come with RabbitMQ
    default: []
  files:
    type: object
    description: >-
      files of yours for the nodes: their content by their path in the container
    default: {}
  protect:
    type: boolean
    description: whether the stack is protected from slips
    default: true
  bindAddress:
    type: string
    description: the address of this machine at which ports are published
    default: "127.0.0.1"
  ports:
    type: object
    description: the ports on the host. The second node has the ports after those of the first, and so on
    default:
      amqp: 5672
      management: 15672
      loadBalancerAmqp: 5671
      loadBalancerManagement: 15671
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
      the machines to spread the stack over, each with name, engine, address, zone, certPath, sshOptions,
      dataDirectory
    default: []
  virtualAddress:
    type: string
    description: one IP address that moves to another host when its host fails
    default: ""
  tls:
    type: string
    description: >-
      optional: clients may use TLS; required: they must
    default: "off"
  tlsNames:
    type: array
    items: {type: string}
    description: the host names and addresses by which clients reach the stack, for its certificates
    default: []
  tlsRenew:
    type: string
    description: any text. Change it to renew all certificates
    default: ""
  tlsLifetime:
    type: string
    description: how long the certificates of the stack's own CA are valid, such as 30d
    default: "397d"
  tlsClientCaCertificate:
    type: string
    description: >-
      the authority that signs your clients' certificates, in PEM. Clients can then log in without a
      password
    default: ""
  tlsInterNode:
    type: boolean
    description: whether nodes use TLS among themselves. On several hosts they always do, unless tls is off
    default: false
  memoryLimit:
    type: string
    description: the memory of each node's container, 320MiB or more. none sets no limit
    default: "1GiB"
  memoryHighWatermark:
    description: >-
      the share of its memory at which a node raises an alarm. Publishers are then blocked in the whole
      cluster
    default: 0.6
  diskFreeLimit:
    type: string
    description: the free disk space below which a node raises an alarm, such as 1.5GB or 512MiB
    default: ""
  dataDirectory:
    type: string
    description: a directory on each host in which the nodes store their data
    default: ""
  connectionMax:
    type: integer
    description: >-
      the most AMQP connections that a node accepts (not on 3.10). A higher one needs more open files
    default: 5120
  failureDetection:
    type: string
    description: relaxed for slow networks; stock for the defaults of RabbitMQ and HAProxy
    default: "fast"
  partitionHandling:
    type: string
    description: >-
      what nodes do after a network partition, in series before 4.3: autoheal, ignore, pause_minority
    default: ""
  heartbeatSeconds:
    type: integer
    description: the AMQP heartbeat that nodes propose to clients
    default: 60
  logLevel:
    type: string
    description: the level of the nodes' logs
    default: "info"
  logFormat:
    type: string
    description: >-
      json: nodes and agents log one JSON object per line
    default: "text"
  logDriver:
    type: string
    description: Docker's log driver for all containers, such as local, journald or fluentd
    default: "json-file"
  logOptions:
    type: object
    description: options of the log driver. If you choose another driver, it has none
    default: {}
  rabbitmqConf:
    type: string
    description: lines to append to rabbitmq.conf. If they have a password, set them with --secret
    default: ""
  advancedConfig:
    type: object
    description: settings for advanced.config, as Erlang terms separated by commas, by Erlang application
    default: {}
  monitoring:
    description: >-
      whether the stack has a Prometheus and an Alertmanager: true, or a map of their settings
    default: false
  username:
    type: string
    description: the administrator's name
    default: "admin"
  application:
    description: the file that describes the application, a list of files, or []
    default: "examples/application/app.yaml"
# End of what is generated.
