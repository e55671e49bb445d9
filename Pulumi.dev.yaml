# Three nodes on the standard ports.
config:
  warren:protect: false # Remove this line for a stack whose messages matter.
  warren:image: warren/rabbitmq:4.3
  warren:haproxyImage: warren/haproxy:3.2
  warren:nodes: 3
  warren:memoryLimit: 1GiB
