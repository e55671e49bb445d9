// Package clients provides a RabbitMQ producer and consumer that do not lose messages.
//
// The package makes three guarantees:
//
//   - If [Producer.Publish] returns nil, the message is in the queue.
//   - A message that the broker did not confirm is always reported as an error.
//   - A message is never acknowledged before its [Handler] has succeeded.
//
// These guarantees hold through node failures, network partitions, load balancer restarts and memory alarms.
//
// This package is part of Warren's supported API (see docs/go-api.md).
//
// # Getting started
//
// [NewProducer] and [NewConsumer] create a producer or a consumer with a dedicated connection. [NewClient]
// creates a connection that any number of producers and consumers can share. A [Client] can also declare
// queues and exchanges, and create a [Requester] for request/reply messaging.
//
// # Connections and timeouts
//
// Every client accepts a list of endpoints, which can be load balancers or the nodes themselves, and keeps
// one connection open at a time. When the connection is lost, the client tries every endpoint once without
// waiting. After that, it retries with exponential backoff, and randomizes each delay (full jitter).
//
// Every network operation has a timeout. AMQP 0-9-1 defines no deadlines, and amqp091-go sets none once a
// connection is open. During a network partition, a client could therefore wait for minutes, until the
// kernel drops the connection. This package sets deadlines for connecting, subscribing, closing and every
// write to the socket, and uses a short heartbeat interval. Every method that accepts a context returns when
// the context is done.
//
// Heartbeats alone are not enough, because a node that is partitioned from its peers still sends heartbeats.
// A producer therefore also closes a connection whose confirms are overdue, unless the broker has blocked
// the connection (see [WithConfirmTimeout]). An idle consumer probes its queue to check that the queue is
// still available (see [WithProbe]).
//
// Timeouts grow until a slow broker can meet them. A consumer that moves to another connection after a
// timeout keeps its old subscription until it has handled that subscription's messages, so the move does not
// count against their delivery limit.
//
// # Publishing
//
// A producer publishes persistent messages with publisher confirms and the mandatory flag, and keeps many
// messages in flight at once. It republishes messages that were unconfirmed when a connection was lost, and
// messages that a full queue nacked, until each message's deadline. A nacked message published through an
// exchange is republished less often, because other queues may already have received it. The producer's
// memory use is always bounded by its window (see [WithWindow]).
//
// After a reconnect, a producer waits only briefly for the first confirm, because a channel that is opened
// before a queue has elected its new leader never gets a confirm (observed on RabbitMQ 4.3). The producer
// opens new channels on the same connection, with increasing timeouts, before it tries the next endpoint.
//
// If a producer publishes to a single queue, it can stay connected to the node that hosts the queue's leader,
// even through a load balancer. This avoids the throughput cost of an extra network hop (see
// docs/benchmarks.md for measurements). See [WithAffinity].
//
// # Consuming
//
// A consumer uses manual acknowledgements and resubscribes whenever its subscription ends. It requeues failed
// messages after an increasing delay, and recovers from panics in its handler.
//
// # Limitations
//
// Delivery is at least once. If a message was stored but its confirm was lost, the producer republishes it,
// and the queue then contains two copies with the same message ID. Handlers must tolerate duplicates.
// [WithDeduplication] detects the duplicates of messages that the same consumer has handled recently. The
// only complete solution is to store message IDs together with the results of the handler.
//
// On RabbitMQ 4.0 or later that was not deployed by Warren, a quorum queue has a delivery limit by
// default. A consumer keeps the failures of its handler from reaching that limit (see [Handler]), but lost
// connections still count against it.
//
// Message order is preserved only while nothing fails. A message that is republished, redelivered or
// requeued can arrive after messages that were published later. If order matters more than throughput,
// publish one message at a time, and use a single consumer with one handler and a prefetch of one.
//
// A confirm from a quorum queue means that a majority of its replicas have written the message to disk. Other
// queue types define their own guarantees. A confirm for a message that was not routed to any queue would be
// meaningless, so messages are mandatory by default, and unroutable messages fail with [ErrUnroutable].
//
// After a network partition heals, messages that had been sent to a consumer on the other side of the
// partition can remain unavailable for half a minute, until the broker detects that the connection is dead.
// They are then delivered again with the redelivered flag.
//
// # Comparison with the automatic recovery in amqp091-go
//
// amqp091-go has had an experimental recovery feature since v1.12. This package does not use it, for the
// following reasons (as of v1.16.0):
//
//   - It reconnects only to the URL that it was given (Connection.Reconnect). If that is the URL of a node,
//     it waits for that node to return although the other nodes are available.
//   - By default, it waits for 5 s plus up to 0.5 s before the first attempt, and gives up permanently after
//     5 attempts. Both values are fixed, with no backoff. This package recovers from the loss of a leader in
//     less than a second.
//   - It does not republish messages. When a connection is lost, outstanding confirms are reported as nacks
//     (confirms.reset closes every DeferredConfirmation as unacknowledged). An application cannot
//     distinguish this from a full queue, although the messages may have been stored.
//   - It starts only when the connection is detected to be closed. Confirms have no deadline that could
//     reveal the failure sooner.
//   - It cannot distinguish a wrong password from a node that failed during the handshake. Both are reported
//     as ErrCredentials.
//   - Its main benefit is that it redeclares queues, exchanges and bindings. That is unnecessary with
//     durable, replicated queues, and a client should not silently recreate a queue that an operator has
//     deleted.
//
// This package uses a channel until it fails and then opens a new one, so there is no state to repair.
package clients
