// Package migrate tests that other people's clusters and programs can move in: migrations from RabbitMQ 3.10,
// and clients of other protocols. Its tests need Debian's python3-celery, python3-pika, python3-paho-mqtt,
// python3-stomp and python3-qpid-proton.
package migrate
