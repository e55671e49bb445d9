package traffic

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"

	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
)

// This file contains the applications of Config.Applications, which use temporary queues as RabbitMQ's
// tutorials do. Each client declares what it needs, and starts over after any error. Messages are mandatory,
// so that those without a queue do not count as dropped in `warren status`.

const (
	// applicationRate is the number of messages per second from each publisher and requester. It is low, because
	// every subscriber receives every message.
	applicationRate = 4
	// redundantClients is the number of publishers, and of responders. One of the two is then on a node that a
	// fault has spared.
	redundantClients = 2
)

// These suffixes are appended to the name of the traffic's queue.
const (
	eventsSuffix   = "-events"
	requestsSuffix = "-requests"
)

// application is one client of the applications.
type application struct {
	history.Application
	path Path
}

// planApplications returns the clients for a stack. Each node starts with every kind of subscriber twice,
// through the load balancer and directly, and with a requester. So a fault hits some, whichever node it hits.
func planApplications(outputs topology.Outputs) []application {
	var all []application
	add := func(role history.Role, number int, path Path) {
		name := fmt.Sprintf("%s %d over %s", role, number, path.Name)
		all = append(all, application{history.Application{Name: name, Role: role, Path: path.Name}, path})
	}
	for i, node := range outputs.Nodes {
		balanced := Path{Name: history.LoadBalancer, Endpoints: outputs.BalancedAMQPURLs, firstNode: node.NodeName}
		direct := Path{Name: node.Name, Endpoints: outputs.AMQPURLs[i : i+1]}
		if i < redundantClients {
			add(history.Publisher, i+1, balanced)
			add(history.Responder, i+1, balanced)
		}
		add(history.Requester, i+1, balanced)
		for _, role := range []history.Role{
			history.ServerNamedSubscriber, history.ExclusiveSubscriber, history.AutoDeleteSubscriber,
		} {
			add(role, i+1, balanced)
			add(role, i+1, direct)
		}
	}
	return all
}

// startApplications starts the clients, which run until ctx is done.
func (t *Traffic) startApplications(ctx context.Context) {
	for _, a := range planApplications(t.config.Cluster.Outputs()) {
		t.recorder.AddApplication(a.Application)
		t.runWithReconnect(ctx, &t.producers, a.Name, a.path, func(conn *plainConn) error {
			_, node, _ := strings.Cut(conn.node(), "@")
			return a.run(ctx, conn, t.config.Queue, func() { t.recorder.Served(a.Name, node) })
		})
	}
}

// run does the client's work on one connection, and calls served after each success. The names of the
// exchange and the queues start with prefix.
func (a application) run(ctx context.Context, conn *plainConn, prefix string, served func()) error {
	switch a.Role {
	case history.Requester:
		return sendRequests(conn, prefix+requestsSuffix, served)
	case history.Responder:
		return answerRequests(conn, prefix+requestsSuffix, served)
	}

	exchange := prefix + eventsSuffix
	if err := conn.ExchangeDeclare(exchange, amqp.ExchangeFanout, true, false, false, false, nil); err != nil {
		return fmt.Errorf("declaring the exchange: %w", err)
	}
	if a.Role == history.Publisher {
		return publishEvents(ctx, conn, exchange, served)
	}
	queue := temporaryQueue{exclusive: a.Role != history.AutoDeleteSubscriber, exchange: exchange}
	if a.Role != history.ServerNamedSubscriber {
		queue.name = prefix + "-" + strings.ReplaceAll(a.Name, " ", "-")
	}
	_, deliveries, err := queue.subscribe(conn)
	if err != nil {
		return err
	}
	for range deliveries {
		served()
	}
	return errSubscriptionEnded
}

var errSubscriptionEnded = errors.New("the subscription has ended")

// temporaryQueue is a queue that is not durable, and either exclusive or auto-delete.
type temporaryQueue struct {
	// name is empty if RabbitMQ is to choose it.
	name      string
	exclusive bool
	// exchange is what the queue is bound to, if anything.
	exchange string
}

// subscribe declares, binds and consumes the queue. deliveries is closed if RabbitMQ cancels the subscription
// or the connection is lost.
func (q temporaryQueue) subscribe(conn *plainConn) (name string, deliveries <-chan amqp.Delivery, err error) {
	declared, err := conn.QueueDeclare(q.name, false, !q.exclusive, q.exclusive, false, nil)
	if err != nil {
		return "", nil, fmt.Errorf("declaring the queue: %w", err)
	}
	if q.exchange != "" {
		if err := conn.QueueBind(declared.Name, "", q.exchange, false, nil); err != nil {
			return "", nil, fmt.Errorf("binding the queue: %w", err)
		}
	}
	deliveries, err = conn.Consume(declared.Name, "", true, false, false, false, nil)
	if err != nil {
		return "", nil, fmt.Errorf("subscribing to the queue: %w", err)
	}
	return declared.Name, deliveries, nil
}

// publishEvents publishes one message at a time, until ctx is done or a confirm times out.
func publishEvents(ctx context.Context, conn *plainConn, exchange string, served func()) error {
	if err := conn.Confirm(false); err != nil {
		return fmt.Errorf("enabling publisher confirms: %w", err)
	}
	for range atRate(ctx, applicationRate) {
		timeout := time.AfterFunc(checker.PlainConfirmTimeout, conn.abort) // also interrupts a blocked publish
		confirmation, err := conn.PublishWithDeferredConfirm(exchange, "", true, false, amqp.Publishing{})
		acked := err == nil && confirmation.Wait()
		timeout.Stop()
		switch {
		case acked:
			served()
		case err != nil || conn.IsClosed():
			return errNoConfirm
		}
	}
	return nil
}

// sendRequests sends requests at a steady rate, whether or not the earlier ones have been answered.
func sendRequests(conn *plainConn, requestQueue string, served func()) error {
	replyQueue, replies, err := temporaryQueue{exclusive: true}.subscribe(conn)
	if err != nil {
		return err
	}
	ticker := time.NewTicker(time.Second / applicationRate)
	defer ticker.Stop()
	for {
		select {
		case _, open := <-replies:
			if !open {
				return errSubscriptionEnded
			}
			served()
		case <-ticker.C:
			if err := conn.Publish("", requestQueue, true, false, amqp.Publishing{ReplyTo: replyQueue}); err != nil {
				return fmt.Errorf("sending a request: %w", err)
			}
		}
	}
}

// answerRequests replies to each request.
func answerRequests(conn *plainConn, requestQueue string, served func()) error {
	_, requests, err := temporaryQueue{name: requestQueue}.subscribe(conn)
	if err != nil {
		return err
	}
	for request := range requests {
		served()
		if err := conn.Publish("", request.ReplyTo, true, false, amqp.Publishing{}); err != nil {
			return fmt.Errorf("sending a reply: %w", err)
		}
	}
	return errSubscriptionEnded
}

// DeleteApplicationExchange deletes the exchange of the applications that ran beside a queue. Their queues
// end with their connections.
func DeleteApplicationExchange(ctx context.Context, c *cluster.Cluster, queue string) error {
	return deleteExchange(ctx, c, queue+eventsSuffix)
}

// deleteExchange deletes an exchange. It is not an error if the exchange does not exist.
func deleteExchange(ctx context.Context, c *cluster.Cluster, name string) error {
	return c.QueryAnyNode(ctx, func(api *rabbithole.Client) error {
		return closeBody(api.DeleteExchange(VHost, name))
	})
}
