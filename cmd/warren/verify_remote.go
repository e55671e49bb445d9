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

// remoteFlags contains the flags for verifying a remote cluster, which is a cluster that Warren can only
// reach through its AMQP URLs. The flags specify those URLs, and the shell commands that inject and heal a
// fault.
type remoteFlags struct {
	urls []string
	// injectCommand is the shell command that causes the fault, and healCommand is the one that undoes it.
	injectCommand, healCommand string
	// noFaults only checks the traffic, without injecting a fault.
	noFaults bool
}

// isRemote reports whether the flags select a remote cluster.
func (f *remoteFlags) isRemote() bool { return len(f.urls) > 0 || f.injectCommand != "" || f.noFaults }

func (f *remoteFlags) addRemoteFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVar(&f.urls, "url", nil, "verify the cluster at this AMQP `URL` instead of a stack "+
		"(repeat for each node; use --outputs to keep passwords off the command line)")
	flags.BoolVar(&f.noFaults, "no-faults", false, "inject no faults, and only check the traffic")
	flags.StringVar(&f.injectCommand, "inject", "", "run this shell `COMMAND` as the only fault")
	flags.StringVar(&f.healCommand, "heal", "", "shell `COMMAND` that undoes --inject")
	cmd.MarkFlagsRequiredTogether("inject", "heal")
	for _, other := range []string{"fault", "storage", "random", "overlap", "alerts"} {
		cmd.MarkFlagsMutuallyExclusive("url", other)
		cmd.MarkFlagsMutuallyExclusive("no-faults", "inject", other)
	}
}

// verifyRemote runs a single scenario, which is all that is possible on a cluster that Warren did not
// deploy.
func (v *verifyFlags) verifyRemote(ctx context.Context, out io.Writer, workload traffic.Workload) error {
	// The rig is the test harness that sends traffic through the cluster during the scenario.
	rig := scenario.RemoteRig{URIs: v.urls, Rate: v.rate, Size: v.size, Workload: workload}
	if len(rig.URIs) == 0 {
		var err error
		rig.URIs, rig.TLS, err = v.nodeURLs(ctx)
		if err != nil {
			return err
		}
	}
	if err := rig.Validate(); err != nil {
		return err
	}
	if err := rig.Available(); err != nil {
		return err
	}

	printer := newScenarioPrinter(1)
	stopNotice := interrupt.PrintNoticeOnCancel(ctx, os.Stderr)
	defer stopNotice()
	suite := scenario.Suite{
		Runner: scenario.Runner{Rig: rig, Limits: scenario.DefaultLimits(), Progress: printer.Show},
		// rig.Run runs nothing. It returns the initial report, which describes the cluster.
		Run:  rig.Run(),
		Dir:  v.reportDir,
		Done: printer.Done,
	}
	commandFault := scenario.CommandFault(v.injectCommand, v.healCommand, os.Stderr)
	// The fault stays in effect for at least ten seconds.
	scenarios := []scenario.Scenario{scenario.Single(commandFault, max(v.duration, 10*time.Second))}
	run, err := suite.RunAll(ctx, slices.Values(scenarios))
	return v.finish(ctx, out, run, err)
}

// nodeURLs returns the nodes' AMQP URLs and the TLS configuration from the stack outputs. It also accepts a
// hand-written outputs file that contains only URLs.
func (o *options) nodeURLs(ctx context.Context) ([]string, *tls.Config, error) {
	outputs, err := o.readOutputs(ctx)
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
