package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// trialTimeout bounds a trial. A node without data boots in 5 to 50 s.
	trialTimeout = 5 * time.Minute
	// missingPath is where the node lists the plugins that it is missing, when it has booted.
	missingPath = topology.RunPath + "/missing"
)

// Trial boots RabbitMQ, which has neither data nor a network, and returns what keeps it from serving: it
// ends, lacks a plugin that was asked for, or does not do what Warren and its clients need. RabbitMQ is left
// running, and ends with the container.
func (a *Agent) Trial(ctx context.Context, cookie string) error {
	go a.reaper.Reap()
	if err := os.RemoveAll(missingPath); err != nil { // An earlier run of this container has written it.
		return err
	}
	// The node makes this call by itself, because a command-line tool would need a second virtual machine.
	script, err := erlang.StartupScript(erlang.Node("write_missing_plugins", missingPath))
	if err != nil {
		return err
	}
	if err := a.startServer(script); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	var missing []byte
	err = wait.Until(ctx, 50*time.Millisecond, "RabbitMQ to boot", func(context.Context) (err error) {
		select {
		case <-a.ended:
			return wait.Abort(errEnded)
		default:
		}
		if missing, err = os.ReadFile(missingPath); err != nil {
			return errors.New("it is still booting")
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case len(missing) > 0:
		return fmt.Errorf("RabbitMQ runs without %s: check warren:plugins, warren:pluginFiles and the image",
			missing)
	}
	self := string(a.desired.Self)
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
	if len(problems) > 0 {
		return errors.Join(problems...)
	}
	return a.answer(context.WithoutCancel(ctx), self)
}

// answer makes the requests that were left for the trial, and writes down why the node has refused each.
func (a *Agent) answer(ctx context.Context, node string) error {
	var requests []rabbitmq.Request
	text, err := os.ReadFile(topology.TrialRequestsPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := errors.Join(err, json.Unmarshal(text, &requests)); err != nil {
		return err
	}
	answers := make([]string, len(requests))
	for i, r := range requests {
		err := a.rabbit.Do(ctx, node, time.Minute, r.Method, r.Path, r.Body, nil)
		if refused, ok := errors.AsType[*rabbitmq.StatusError](err); ok {
			answers[i] = cmp.Or(refused.Reason, refused.Error())
		} else if err != nil {
			return err
		}
	}
	text, err = json.Marshal(answers)
	return errors.Join(err, os.WriteFile(topology.TrialAnswersPath, text, 0o600))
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
	_, err = channel.QueueDeclare("warren-trial-quorum", true, false, false, false,
		amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue})
	return err
}
