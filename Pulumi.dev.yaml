# Three nodes on the standard ports.
config:
  warren:protect: false # leave this out of a stack that has messages to lose
  warren:image: warren/rabbitmq:4.3
  warren:haproxyImage: warren/haproxy:3.2
  warren:nodes: 3
  warren:memoryLimit: 1GiB
