package engine

import (
	"context"
	"fmt"

	"github.com/moby/moby/client"

	"warren/internal/rabbitmq/erlang"
	"warren/topology"
)

// RunAsRabbitMQ runs a command in a container as the user that RabbitMQ runs as, and returns its standard
// output. The command reads input from its standard input. An exit status other than 0 is an error.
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

// Evaluator returns the function with which an [erlang.Call] reaches the node in a container.
func (c *Client) Evaluator(container string) erlang.Evaluator {
	return func(ctx context.Context, script string) (string, error) {
		return c.RunAsRabbitMQ(ctx, container, script, "rabbitmqctl", "eval")
	}
}
