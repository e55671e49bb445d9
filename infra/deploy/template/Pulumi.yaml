# A RabbitMQ cluster by Warren. Pulumi.<stack>.yaml has the settings of each stack, and app.yaml the users and
# queues. Deploy with `warren up`. Plain `pulumi up` works too: `warren env` prints what it needs.
name: {{quote .Project}}
runtime: warren # the program is in the command warren
plugins:
  languages: [{name: warren, path: .warren}]
requiredPulumiVersion: ">=3.250.0"

# Where Pulumi keeps its state. Back it up, together with the passphrase of its secrets: that is in
# ~/.warren/passphrase, unless you set PULUMI_CONFIG_PASSPHRASE. A team needs a backend that all reach.
backend:
  url: {{quote .Backend}}
