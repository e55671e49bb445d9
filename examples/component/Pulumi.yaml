name: shop
description: A shop with a RabbitMQ cluster deployed by Warren
runtime: go
# This is the oldest version of Pulumi that Warren's component supports.
requiredPulumiVersion: ">=3.250.0"
