// Package messages moves messages from one queue to another without losing or altering them.
//
// A [Transfer] reads messages from a queue, lets its caller decide what happens to each message, and
// acknowledges a message only after its destination has confirmed it. The command that runs a transfer can
// therefore be killed at any time. No message is lost, although the last batch may be delivered twice.
//
// An AMQP client cannot move messages faithfully, because RabbitMQ converts each message to the protocol of
// the client that receives it. An AMQP 1.0 message would lose its subject when it passes through AMQP
// 0-9-1, and the opposite conversion drops other properties. RabbitMQ's local shovel avoids the conversion,
// but it cannot select messages, restore a routing key, or read from a temporary node that opens a backup.
// This package therefore loads a small Erlang module, warren_transfer.erl, into a node, and moves messages
// in RabbitMQ's internal format. It reaches the node through the Docker engine, so it needs neither a
// plugin nor a RabbitMQ user.
//
// A transfer queries the effective length limits of each destination, and never exceeds them. Like a
// publisher, it stops during a resource alarm.
package messages
