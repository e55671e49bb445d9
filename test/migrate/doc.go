// Package migrate tests that existing clusters and applications can move to Warren. It covers migrations
// from RabbitMQ 3.10, and clients of protocols other than AMQP 0-9-1. The tests need Debian's
// python3-celery, python3-pika, python3-paho-mqtt, python3-stomp and python3-qpid-proton.
package migrate
