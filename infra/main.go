// Command infra is the Pulumi program in a clone of Warren. It turns a stack's configuration into a
// RabbitMQ cluster with its load balancer and queues. Package topology describes the cluster, and package
// component declares its resources.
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
	if err == nil {
		return
	}
	if !errors.Is(err, component.ErrReported) {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(constant.ExitStatusLoggedError)
}
