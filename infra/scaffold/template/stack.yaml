# yaml-language-server: $schema=.warren/stack.schema.json
config:
  # While this is true, `warren up` asks for confirmation, and `warren down` and `warren verify` refuse to run.
  warren:protect: true

  # To upgrade RabbitMQ, change the image. The only way to downgrade is to restore a backup.
  warren:image: {{quote .Image}}
  warren:haproxyImage: {{quote .HAProxyImage}}
  warren:nodes: {{.Nodes}}
  warren:memoryLimit: 1GiB # per node
  warren:application: app.yaml
{{if .Hosts}}
  # Each host runs one node, and the first two hosts also run a load balancer. The load balancers listen on
  # ports 5671 and 15671 with TLS. Without TLS they use 5670 and 15670, because the nodes use 5672 and 15672.
  warren:hosts:
{{- range .Hosts}}
    - {name: {{.Name}}, engine: {{quote .Engine}}, address: {{quote .Address}}}
{{- end}}
{{else}}
  # The address that the load balancer listens on. It uses ports 5672 and 15672, or 5671 and 15671 with TLS.
  warren:bindAddress: 127.0.0.1 # Use 0.0.0.0 to accept connections from other machines.
{{end}}
  # TLS can be off, optional or required. By default, it is required if other machines can reach the stack.
  # Clients trust `warren output caCertificate`.
  {{if .StatesTLS}}warren:tls: {{quote .TLS}}{{else}}# warren:tls: required{{end}}
  warren:monitoring: {{.Monitoring}} # Runs Prometheus and Alertmanager.
