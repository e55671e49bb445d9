package engine

import (
	"context"
	"fmt"

	"github.com/moby/moby/client"

	"warren/internal/rabbitmq/erlang"
	"warren/topology"
)

// RunAsRabbitMQ runs a command in a container as the rabbitmq user, and returns its standard output. It
// writes input to the command's standard input. A non-zero exit status is an error.
func (c *Client) RunAsRabbitMQ(
	ctx context.Context, container, input string, command ...string,
) (string, error) {
	result, err := c.exec(ctx, container, input, client.ExecCreateOptions{
		Cmd: command, User: "rabbitmq", Env: []string{"HOME=" + topology.DataPath}, WorkingDir: "/",
	})
	if err != nil {
		return "", err
	}
	if result.ExitCode != 0 {
		return result.Stdout, fmt.Errorf("exit status %d: %.2000s", result.ExitCode, result.Output())
	}
	return result.Stdout, nil
}

// Evaluator returns a function that evaluates an [erlang.Call] on the node in a container.
func (c *Client) Evaluator(container string) erlang.Evaluator {
	return func(ctx context.Context, script string) (string, error) {
		return c.RunAsRabbitMQ(ctx, container, script, erlang.EvalCommand()...)
	}
}
