package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/wait"
	"warren/topology"
)

// trialTimeout bounds a trial. A node without data boots in 5 to 50 s.
const trialTimeout = 5 * time.Minute

// Trial boots RabbitMQ, which has neither data nor a network, and returns what keeps it from serving: it
// ends, lacks a plugin that was asked for, or does not do what Warren and its clients need. RabbitMQ is left
// running, and ends with the container.
func (a *Agent) Trial(ctx context.Context, cookie string) error {
	go a.children.Reap()
	if err := a.Start(ctx); err != nil {
		return err
	}
	self := string(a.desired.Self)
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	// The tool waits for the end of the boot, and takes a while to start: begin when the node can be reached.
	err := wait.Until(ctx, 100*time.Millisecond, "RabbitMQ to boot", func(ctx context.Context) error {
		select {
		case <-a.ended:
			return wait.Abort(errEnded)
		default:
		}
		if !a.rabbit.Listens(ctx, self, topology.PrometheusPort) &&
			!a.rabbit.Listens(ctx, self, topology.AMQPPort) {
			return errors.New("it does not listen")
		}
		return nil
	})
	if err != nil {
		return err
	}
	missing, err := a.rabbit.MissingPlugins(ctx, self)
	switch {
	case err != nil:
		return fmt.Errorf("RabbitMQ did not boot: %w", err)
	case missing != "":
		return fmt.Errorf("RabbitMQ runs without %s: check warren:plugins, warren:pluginFiles and the image",
			missing)
	}
	var problems []error
	if _, err := a.rabbit.Identity(ctx, self); err != nil {
		problems = append(problems, fmt.Errorf("the metrics can't be read: %w", err))
	}
	if _, err := a.rabbit.Nodes(ctx, self); err != nil {
		problems = append(problems, fmt.Errorf("the management API does not take Warren's password: %w", err))
	}
	if err := declareQueue(ctx, topology.Secrets{ErlangCookie: cookie}.AgentPassword()); err != nil {
		problems = append(problems, fmt.Errorf("a client can't log in and declare a quorum queue: %w", err))
	}
	return errors.Join(problems...)
}

// declareQueue logs in to the node in this container, and declares a quorum queue.
func declareQueue(ctx context.Context, password string) error {
	uri := amqp.URI{
		Scheme: "amqp", Host: "127.0.0.1", Port: topology.AMQPPort, Vhost: topology.DefaultVirtualHost,
		Username: topology.AgentUsername, Password: password,
	}
	connection, err := amqp.Dial(uri.String())
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = connection.CloseDeadline(time.Now()) }) // the library has no deadlines
	channel, err := connection.Channel()
	if err != nil {
		return err
	}
	_, err = channel.QueueDeclare("trial", true, false, false, false,
		amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue})
	return err
}
