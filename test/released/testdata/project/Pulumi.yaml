# A RabbitMQ cluster managed by Warren. Each stack's settings are in Pulumi.<stack>.yaml, and the users and
# queues are in app.yaml. Deploy with `warren up`. You can also run `pulumi up` directly, after setting the
# environment variables that `warren env` prints.
name: "shop"
runtime: warren # The Pulumi program is built into the warren command.
plugins:
  languages: [{name: warren, path: .warren}]
requiredPulumiVersion: ">=3.250.0"

# Where Pulumi stores its state. Back up the state together with the passphrase that encrypts its secrets. The
# passphrase is in ~/.warren/passphrase, unless you set PULUMI_CONFIG_PASSPHRASE. If several people deploy,
# use a backend that all of them can reach.
backend:
  url: "file:///tmp/demo/.warren/shop-sdu6rv"
