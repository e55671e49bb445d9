// Package failover tests what applications with plain amqp091-go see while nodes are lost and leaders move.
// Its tests need the build tag cluster.
package failover
