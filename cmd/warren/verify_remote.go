package main

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/interrupt"
	"warren/operate/cluster"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// remoteTarget is a cluster of which only the addresses are used, and how it is broken.
type remoteTarget struct {
	urls         []string
	inject, heal string
	noFaults     bool
}

// byAddresses reports whether the flags ask for that.
func (e *remoteTarget) byAddresses() bool { return len(e.urls) > 0 || e.inject != "" || e.noFaults }

func (e *remoteTarget) remoteFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVar(&e.urls, "url", nil, "instead of a stack, verify the cluster that has an AMQP `URL`; "+
		"may be given many times, one for each node. --outputs keeps passwords off the command line")
	flags.BoolVar(&e.noFaults, "no-faults", false, "break nothing, and judge only the traffic")
	flags.StringVar(&e.inject, "inject", "", "break the cluster by the shell command `CMD`, and in no other way")
	flags.StringVar(&e.heal, "heal", "", "the shell command `CMD` that undoes --inject")
	cmd.MarkFlagsRequiredTogether("inject", "heal")
	for _, other := range []string{"fault", "storage", "random", "overlap", "alerts"} {
		cmd.MarkFlagsMutuallyExclusive("url", other)
		cmd.MarkFlagsMutuallyExclusive("no-faults", "inject", other)
	}
}

// verifyRemote plays the one scenario that can be played on a cluster that Warren has not made.
func (v *verifyFlags) verifyRemote(ctx context.Context, out io.Writer, workload traffic.Workload) error {
	c := scenario.RemoteRig{URIs: v.urls, Rate: v.rate, Size: v.size, Workload: workload}
	if len(c.URIs) == 0 {
		var err error
		if c.URIs, c.TLS, err = v.addresses(ctx); err != nil {
			return err
		}
	}
	if err := c.Validate(); err != nil {
		return err
	}
	if err := c.Available(); err != nil {
		return err
	}
	printer := newProgress(1)
	defer interrupt.Explain(ctx, os.Stderr)()
	run, err := scenario.Suite{
		Runner: scenario.Runner{Rig: c, Limits: scenario.DefaultLimits(), Progress: printer.Show},
		Run:    c.Run(), Dir: v.report, Done: printer.Done,
	}.Play(ctx, slices.Values([]scenario.Scenario{
		scenario.Single(scenario.CommandFault(v.inject, v.heal, os.Stderr), max(v.duration, 10*time.Second)),
	}))
	return v.finish(ctx, out, run, err)
}

// addresses are those of the nodes in the outputs, which somebody may have written by hand.
func (o *options) addresses(ctx context.Context) ([]string, *tls.Config, error) {
	outputs, err := o.read(ctx)
	if err == nil {
		outputs = outputs.AsAdministrator()
	} else if !errors.Is(err, cluster.ErrOnlyURLs) {
		return nil, nil, err
	}
	if len(outputs.AMQPURLs) == 0 {
		return nil, nil, errors.New("the outputs have no amqpUrls: add one URL for each node")
	}
	config, err := outputs.TLSConfig()
	return outputs.AMQPURLs, config, err
}
