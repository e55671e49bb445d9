// Command infra is the Pulumi program of a clone of Warren. It turns a stack's configuration into a RabbitMQ
// cluster with its load balancer and its queues. Package topology says what the cluster is, package component
// which resources make it.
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
	err := program.Run(program.Clone)
	if err != nil && !errors.Is(err, component.ErrReported) {
		fmt.Fprintln(os.Stderr, err)
	}
	if err != nil {
		os.Exit(constant.ExitStatusLoggedError)
	}
}
