//go:build cluster

package busy

import (
	"crypto/rand"
	"errors"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// applications returns the clients of the cluster. All of them use RabbitMQ as it is meant to be used.
func (s size) applications(t *testing.T, outputs topology.Outputs) []application {
	t.Helper()
	url := outputs.Users["app"].AMQPURL
	all := []application{
		{name: "events", url: url, start: publishTo("events", "device.17.command")},
		{name: "unroutable events", url: url, start: publishTo("audit", "user.login")},
		{name: "device", url: outputs.Users["device"].AMQPURL, shortLived: true,
			start: publishTo("amq.topic", "temperature")},
		{name: "web request", url: url, shortLived: true, start: askWorkers},
		{name: "worker", url: url, start: answerBroadcasts},
		{name: "remote procedure calls", url: url, start: callWithDirectReplies},
		{name: "retries", url: url, start: retryAfterDelay},
		{name: "single active consumer", url: url, start: shareQueues(3, "ledger")},
		{name: "debouncing in a classic queue", url: url, start: debounce("rebuild-index")},
		{name: "debouncing in a quorum queue", url: url, start: debounce("refresh-cache")},
	}
	for _, stock := range s.stocks() {
		if stock.held {
			all = append(all, application{name: "consumers of " + stock.queue, url: url, start: hold(stock)})
		}
	}
	var queues []string
	for queue := range queuesPerTenant {
		queues = append(queues, tenantQueue(queue))
	}
	uri, err := amqp.ParseURI(url)
	require.NoError(t, err)
	uri.Username, uri.Password = tenantUser, tenantPassword
	for tenant := range s.tenants {
		uri.Vhost = tenantVHost(tenant)
		all = append(all, application{
			name: uri.Vhost, url: uri.String(), start: shareQueues(s.channelsPerTenant, queues...),
		})
	}
	return all
}

var persistent = amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, messageSize)}

func acknowledge(delivery amqp.Delivery) error { return delivery.Ack(false) }

// publishTo only publishes.
func publishTo(exchange, key string) starter {
	return func(s *session) (func() error, error) {
		return func() error { return s.publish(exchange, key, persistent) }, nil
	}
}

// shareQueues spreads consumers over queues, and publishes to each queue in turn.
func shareQueues(consumers int, queues ...string) starter {
	return func(s *session) (func() error, error) {
		for i := range consumers {
			if err := s.consume(queues[i%len(queues)], 10, acknowledge); err != nil {
				return nil, err
			}
		}
		published := 0
		return func() error {
			published++
			message := persistent
			message.Priority = uint8(published % 5)
			return s.publish("", queues[published%len(queues)], message)
		}, nil
	}
}

// hold takes all messages of a queue and acknowledges none, like consumers whose jobs take a long time. The
// consumers start one after another. If they all started at once, the burst of deliveries alone would raise a
// brief memory alarm.
func hold(stock stock) starter {
	return func(s *session) (func() error, error) {
		held := 0
		return func() error {
			if held >= stock.messages {
				return nil
			}
			held += batchSize
			return s.consume(stock.queue, batchSize, func(amqp.Delivery) error { return nil })
		}, nil
	}
}

// debounce publishes to a queue with room for one message. A rejection means that the job is already pending.
func debounce(queue string) starter {
	return func(s *session) (func() error, error) {
		return func() error {
			if err := s.publish("", queue, persistent); !errors.Is(err, errRejected) {
				return err
			}
			return nil
		}, nil
	}
}

// retryAfterDelay rejects every message once. A queue with a TTL then dead-letters it back.
func retryAfterDelay(s *session) (func() error, error) {
	err := s.consume("emails", 10, func(delivery amqp.Delivery) error {
		if delivery.Headers["x-death"] == nil {
			return delivery.Reject(false)
		}
		return acknowledge(delivery)
	})
	return func() error { return s.publish("", "emails", persistent) }, err
}

// callWithDirectReplies is the server and the client of remote procedure calls that use direct reply-to.
func callWithDirectReplies(s *session) (func() error, error) {
	const replyQueue = "amq.rabbitmq.reply-to"
	if err := s.consume("prices", 10, s.reply); err != nil {
		return nil, err
	}
	replies, err := s.channel.Consume(replyQueue, "", true, false, false, false, nil)
	return func() error {
		if err := s.publish("", "prices", amqp.Publishing{ReplyTo: replyQueue}); err != nil {
			return err
		}
		if _, open := <-replies; !open {
			return amqp.ErrClosed
		}
		return nil
	}, err
}

// reply responds to a request.
func (s *session) reply(request amqp.Delivery) error {
	if err := s.channel.Publish("", request.ReplyTo, false, false, amqp.Publishing{}); err != nil {
		return err
	}
	return acknowledge(request)
}

// answerBroadcasts is a worker that can be controlled remotely, like a Celery worker with its "pidbox" queue.
// That queue is neither durable nor exclusive.
func answerBroadcasts(s *session) (func() error, error) {
	queue, err := s.channel.QueueDeclare("worker-"+rand.Text()+".pidbox", false, true, false, false,
		amqp.Table{"x-expires": 10_000, "x-message-ttl": 300_000, "x-queue-leader-locator": "client-local"})
	if err != nil {
		return nil, err
	}
	if err := s.channel.QueueBind(queue.Name, "", "amq.fanout", false, nil); err != nil {
		return nil, err
	}
	heartbeat := func() error { return s.publish("audit", "worker.heartbeat", amqp.Publishing{}) }
	return heartbeat, s.consume(queue.Name, 10, s.reply)
}

// askWorkers broadcasts a request, and receives any replies in a queue that lives as long as its connection.
func askWorkers(s *session) (func() error, error) {
	queue, err := s.channel.QueueDeclare("", false, true, true, false, nil)
	if err != nil {
		return nil, err
	}
	if err := s.channel.QueueBind(queue.Name, queue.Name, "amq.direct", false, nil); err != nil {
		return nil, err
	}
	ask := func() error { return s.publish("amq.fanout", "", amqp.Publishing{ReplyTo: queue.Name}) }
	return ask, s.consume(queue.Name, 10, acknowledge)
}
