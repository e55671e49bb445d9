// Command infra is the Pulumi program for the stacks that are deployed from a git clone of Warren's
// repository. It turns a stack's configuration into a RabbitMQ cluster with its load balancer and queues.
// Package topology describes the cluster, and package component declares its resources.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/pulumi/pulumi/sdk/v3/go/common/constant"

	"warren/infra/component"
	"warren/infra/program"
)

func main() {
	// Clone selects the default settings for such a clone, such as locally built images.
	err := program.Run(program.Clone)
	if err == nil {
		return
	}
	if !errors.Is(err, component.ErrReported) {
		fmt.Fprintln(os.Stderr, err)
	}
	// This exit status tells Pulumi that the error has already been shown.
	os.Exit(constant.ExitStatusLoggedError)
}
