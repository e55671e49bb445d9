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
// This package is part of Warren's supported API (see docs/compatibility.md).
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
// AMQP 0-9-1 defines no deadlines, and amqp091-go sets none once a connection is open. During a network
// partition, a client could therefore wait for minutes. This package sets deadlines for connecting, closing
// and every write to the socket, and uses a short heartbeat interval. Timeouts grow until a slow broker can
// meet them. Every method that accepts a context returns when the context is done.
//
// Heartbeats alone are not enough, because a node that is partitioned from its peers still sends heartbeats.
// A producer therefore also closes a connection whose confirms are overdue, unless the broker has blocked
// the connection (see [WithConfirmTimeout]). A consumer waits for its queue however long that takes, and
// only leaves a node if another node is better (see [WithProbe] and [WithHeartbeat]).
//
// # Publishing
//
// A producer publishes persistent messages with publisher confirms and the mandatory flag, and keeps many
// messages in flight at once. It republishes messages that were unconfirmed when a connection was lost, and
// messages that the broker nacked, until each message's deadline. A nacked message published through an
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
package clients
