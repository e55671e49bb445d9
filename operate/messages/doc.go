// Package messages moves messages from one queue to another without losing or altering them.
//
// A [Transfer] takes messages from a queue, lets its caller decide what happens to each message, and
// acknowledges a message only after its destination has confirmed it. The command that runs a transfer can
// therefore be killed at any time: no message is lost, although the last batch can arrive twice.
//
// An AMQP client can't do this faithfully, because RabbitMQ converts a message for the protocol of the
// client that receives it. An AMQP 1.0 message would lose its subject on the way through AMQP 0-9-1, and the
// opposite direction drops other properties. RabbitMQ's local shovel avoids the conversion, but it can't
// select messages, restore a routing key, or read from the isolated node of a backup. So this package loads
// a small Erlang module into a node, warren_transfer.erl, and passes messages on in the form in which
// RabbitMQ stores them. It reaches the node through the Docker engine, and needs no plugin and no user.
//
// A transfer asks RabbitMQ for the limits that are in effect, and never puts more into a queue than they
// allow. It stops during a resource alarm, as a publisher would.
package messages
