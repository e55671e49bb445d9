# yaml-language-server: $schema=.warren/stack.schema.json
config:
  # While this is on, `warren up` asks first, and `warren down` and `warren verify` are refused.
  warren:protect: true

  # To upgrade RabbitMQ, change its image. The only way back is a backup.
  warren:image: {{quote .Image}}
  warren:haproxyImage: {{quote .HAProxyImage}}
  warren:nodes: {{.Nodes}}
  warren:memoryLimit: 1GiB # of each node
  warren:application: app.yaml
{{if .Hosts}}
  # Each host runs one node, and the first two a load balancer. Its ports are 5671 and 15671 with TLS. Without,
  # they are 5670 and 15670, because the nodes have 5672 and 15672.
  warren:hosts:
{{- range .Hosts}}
    - {name: {{.Name}}, engine: {{quote .Engine}}, address: {{quote .Address}}}
{{- end}}
{{else}}
  # Where the load balancer listens: at 5672 and 15672, and with TLS at 5671 and 15671.
  warren:bindAddress: 127.0.0.1 # 0.0.0.0 lets other machines connect
{{end}}
  warren:tls: {{quote .TLS}} # off, optional or required; `warren ca` prints what clients must trust
  warren:monitoring: {{.Monitoring}} # Prometheus and Alertmanager
