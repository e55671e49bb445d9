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

# The settings with a fixed default. `pulumi config` lists them, and Pulumi checks their types. It demands a default
# for each, so the others are not here. docs/configuration.md has all.
config:
  nodes: # a number or a list, for which Pulumi has no type
    description: How many nodes, or a list of nodes with name, type, amqpPort, managementPort and host
    default: 3
  image:
    type: string
    description: The RabbitMQ image; an official one works as well, such as rabbitmq:4.3-management
    default: warren/rabbitmq:4.3
  haproxyImage:
    type: string
    description: The load balancer's image; an official one works as well, such as haproxy:3.2
    default: warren/haproxy:3.2
  series:
    type: string
    description: The RabbitMQ series, such as 4.3, if the image's tag does not contain it
    default: ""
  ports:
    type: object
    description: The first ports on the host; node i has amqp, management, mqtt, stomp and stream plus i
    default:
      amqp: 5672
      management: 15672
      loadBalancerAmqp: 5671
      loadBalancerManagement: 15671
      stats: 8404
      prometheus: 9090
      alertmanager: 9093
      grafana: 3000
      mqtt: 1883
      stomp: 61613
      stream: 5552
      tlsOffset: 100
  bindAddress:
    type: string
    description: The address of the host on which ports are published
    default: 127.0.0.1
  nodeTypes:
    type: object
    description: "The types of nodes by name, disc or ram, in series that have RAM nodes: {rabbit2: ram}"
    default: {}
  failureDetection:
    type: string
    description: fast, relaxed for slow networks, or stock for the defaults of RabbitMQ and HAProxy
    default: fast
  memoryLimit:
    type: string
    description: The memory limit of each node's container, or none
    default: 1GiB
  memoryHighWatermark: # a fraction, for which Pulumi has no type
    description: The share of its memory at which a node blocks publishers
    default: 0.6
  diskFreeLimit:
    type: string
    description: The free disk space below which a node blocks publishers
    default: ""
  heartbeatSeconds:
    type: integer
    description: The AMQP heartbeat that nodes propose
    default: 60
  connectionMax:
    type: integer
    description: The most AMQP connections that a node accepts
    default: 5120
  logLevel:
    type: string
    description: The level of the nodes' logs
    default: info
  logFormat:
    type: string
    description: The format of the logs of nodes and agents, text or json
    default: text
  logDriver:
    type: string
    description: The engine's log driver for all containers
    default: json-file
  logOptions:
    type: object
    description: Options of logDriver
    default: {}
  plugins:
    type: array
    items:
      type: string
    description: RabbitMQ plugins in addition to management and prometheus
    default: []
  pluginFiles:
    type: array
    items:
      type: string
    description: Archives (.ez) with plugins that do not come with RabbitMQ
    default: []
  files:
    type: object
    description: Files for the nodes, as their content by their absolute path; each may be a secret
    default: {}
  rabbitmqConf:
    type: string
    description: Lines that are appended to rabbitmq.conf
    default: ""
  advancedConfig:
    type: object
    description: >-
      Settings for advanced.config, as Erlang terms separated by commas, by the application that they are for
    default: {}
  username:
    type: string
    description: The administrator's name
    default: admin
  hosts:
    type: array
    items:
      type: object
    description: >-
      Hosts with Docker engines of their own to spread the stack over, with name, engine, address, zone,
      certPath and sshOptions; none for one engine
    default: []
  virtualAddress:
    type: string
    description: An IP address that one of the hosts with a load balancer has at any time; needs hosts
    default: ""
  monitoring: # true, false or a map, for which Pulumi has no type
    description: >-
      Whether the stack has a Prometheus and an Alertmanager; a map of their settings turns them on
    default: false
  tls:
    type: string
    description: Whether clients use TLS, namely off, optional or required
    default: "off"
  tlsNames:
    type: array
    items:
      type: string
    description: Host names and addresses by which clients reach the stack, for its certificates
    default: []
  tlsRenew:
    type: string
    description: Any text. Change it to renew all certificates
    default: ""
  tlsClientCaCertificate:
    type: string
    description: >-
      The certificate of the authority that signs clients' certificates, in PEM. Clients can then log in without
      a password
    default: ""
  tlsInterNode:
    type: boolean
    description: Whether nodes talk to each other over TLS; on several hosts they do unless tls is off
    default: false
  protect:
    type: boolean
    description: Whether the stack refuses to be destroyed or broken on purpose, and asks before nodes restart
    default: true
  application: # text or a list, for which Pulumi has no type
    description: The file that describes the application, a list of files, or [] for none
    default: application/app.yaml

# What `pulumi new` asks for when a project is started from this repository.
template:
  displayName: Warren
  description: A highly available RabbitMQ cluster behind HAProxy, on Docker
  quickstart: |
    `make images` builds the images warren/rabbitmq and warren/haproxy; official images work as well.
  config:
    nodes:
      description: How many RabbitMQ nodes
      default: 3
    image:
      description: The RabbitMQ image, such as rabbitmq:4.3-management
      default: warren/rabbitmq:4.3
    haproxyImage:
      description: The HAProxy image, such as haproxy:3.2
      default: warren/haproxy:3.2
    memoryLimit:
      description: The memory limit of each node
      default: 1GiB
