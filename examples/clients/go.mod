module example.com/shop-clients

go 1.27.0

require warren/clients v0.1.0

require github.com/rabbitmq/amqp091-go v1.17.0 // indirect

replace warren/clients => ../../clients
