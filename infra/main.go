// Command infra is Warren's Pulumi program. It turns a stack's configuration into a RabbitMQ cluster with
// its load balancer on a Docker engine. Package topology says what the cluster is, package component which
// resources make it.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/pulumi/pulumi/sdk/v3/go/common/constant"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/agentbinary"
	"warren/infra/component"
	"warren/internal/engine"
	"warren/topology"
)

func main() {
	err := run(engine.ConnectAll, agentbinary.Build)
	if err != nil && !errors.Is(err, component.ErrReported) {
		fmt.Fprintln(os.Stderr, err)
	}
	if err != nil {
		os.Exit(constant.ExitStatusLoggedError)
	}
}

// connector connects to the engines of a cluster, as engine.ConnectAll does. builder builds the agent below
// a folder for an engine's machine.
type (
	connector func(cluster *topology.Cluster, setting func(name string) string) (engine.Group, error)
	builder   func(ctx context.Context, dir, machine string) (agentbinary.Binary, error)
)

// run executes the program for the stack that Pulumi names in the environment.
func run(connect connector, build builder, opts ...pulumi.RunOption) error {
	var settings settings
	capture := func(info *pulumi.RunInfo) { settings = settingsOf(info) }
	return pulumi.RunErr(func(ctx *pulumi.Context) error {
		err := provision(ctx, settings, connect, build)
		if err == nil {
			return nil
		}
		if logErr := ctx.Log.Error(err.Error(), nil); logErr != nil {
			return errors.Join(err, logErr)
		}
		return component.ErrReported
	}, append(opts, capture)...)
}

// provision declares the stack's resources. Everything that can be known to be wrong is reported before the
// first of them.
func provision(ctx *pulumi.Context, settings settings, connect connector, build builder) error {
	d := &deployment{settings: settings, connect: connect, build: build}
	for _, step := range []func(*pulumi.Context) error{
		d.read, d.observe, d.check, d.prepare, d.declare, d.export,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}
