module warren/lab/bench/gorabbitmq

go 1.27.0

require github.com/wagslane/go-rabbitmq v0.16.1

require github.com/rabbitmq/amqp091-go v1.17.0 // indirect
