package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// validationTimeout limits the boot and the checks. A node without data boots in 5 to 50 s.
	validationTimeout = 5 * time.Minute
	// missingPluginsPath is the file in which the node lists the configured plugins that it is not running.
	// The node writes the file after it has booted, even if the list is empty, so the file also signals the
	// end of the boot.
	missingPluginsPath = topology.RunPath + "/missing"
)

// Validate boots RabbitMQ on a temporary node. It returns an error if RabbitMQ exits, is missing a
// configured plugin, or fails an operation that Warren or its clients need. RabbitMQ is left running, and
// exits with the container.
func (a *Agent) Validate(ctx context.Context, cookie string) error {
	// Have the node list its missing plugins from a startup script. Querying it with a command-line tool would
	// need a second Erlang VM.
	script, err := erlang.StartupScript(erlang.Node("write_missing_plugins", missingPluginsPath))
	if err != nil {
		return err
	}
	if err := a.startServer(erlang.NodeScripts{Startup: script}); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, validationTimeout)
	defer cancel()
	var missingPlugins []byte
	err = wait.Until(ctx, 50*time.Millisecond, "RabbitMQ to boot", func(context.Context) (err error) {
		select {
		case <-a.exited:
			return wait.Abort(errExited)
		default:
		}
		missingPlugins, err = os.ReadFile(missingPluginsPath)
		if err != nil {
			return errors.New("it is still booting")
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(missingPlugins) > 0 {
		return fmt.Errorf("RabbitMQ runs without %s: check warren:plugins, warren:pluginFiles and the image",
			missingPlugins)
	}

	self := string(a.desired.Self)
	var problems []error
	if _, err := a.rabbit.Identity(ctx, self); err != nil {
		problems = append(problems, fmt.Errorf("cannot read the metrics: %w", err))
	}
	if _, err := a.rabbit.Nodes(ctx, self); err != nil {
		problems = append(problems, fmt.Errorf("the management API does not accept Warren's password: %w", err))
	}
	if err := declareQueue(ctx, topology.Secrets{ErlangCookie: cookie}.AgentPassword()); err != nil {
		problems = append(problems, fmt.Errorf("a client cannot log in and declare a quorum queue: %w", err))
	}
	if len(problems) > 0 {
		return errors.Join(problems...)
	}
	return a.runRequests(context.WithoutCancel(ctx), self)
}

// runRequests sends the management API requests in [topology.ValidationRequestsPath]. They
// validate definitions. runRequests writes a JSON array to [topology.ValidationAnswersPath]
// with one string for each request. The string is the reason why the node rejected the request, or is empty
// if the request succeeded.
func (a *Agent) runRequests(ctx context.Context, node string) error {
	var requests []rabbitmq.Request
	text, err := os.ReadFile(topology.ValidationRequestsPath)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &requests); err != nil {
		return err
	}

	rejections := make([]string, len(requests))
	for i, r := range requests {
		err := a.rabbit.Do(ctx, node, time.Minute, r.Method, r.Path, r.Body, nil)
		if statusErr, ok := errors.AsType[*rabbitmq.StatusError](err); ok {
			rejections[i] = cmp.Or(statusErr.Reason, statusErr.Error())
		} else if err != nil {
			return err
		}
	}

	text, err = json.Marshal(rejections)
	if err != nil {
		return err
	}
	return os.WriteFile(topology.ValidationAnswersPath, text, 0o600)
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
	// The library does not support contexts, so close the connection when ctx is done.
	context.AfterFunc(ctx, func() { _ = connection.CloseDeadline(time.Now()) })
	channel, err := connection.Channel()
	if err != nil {
		return err
	}
	_, err = channel.QueueDeclare("warren-probe-quorum", true, false, false, false,
		amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue})
	return err
}
