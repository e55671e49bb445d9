package main

import (
	"github.com/spf13/cobra"

	"warren/verify"
)

// externalFlags contains the flags for verifying an external cluster, which is a cluster that Warren can only
// reach through its AMQP URLs. The flags specify those URLs, and the shell commands that inject and heal a
// fault.
type externalFlags struct {
	urls     []string
	commands verify.Commands
	// noFaults only checks the traffic, without injecting a fault.
	noFaults bool
}

// isExternal reports whether the flags select an external cluster.
func (f *externalFlags) isExternal() bool {
	return len(f.urls) > 0 || f.commands.Inject != "" || f.noFaults
}

func (f *externalFlags) addExternalFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVar(&f.urls, "url", nil, "verify the cluster at this AMQP `URL` instead of a stack "+
		"(repeat for each node; use --outputs to keep passwords off the command line)")
	flags.BoolVar(&f.noFaults, "no-faults", false, "inject no faults, and only check the traffic")
	flags.StringVar(&f.commands.Inject, "inject", "", "run this shell `COMMAND` as the only fault")
	flags.StringVar(&f.commands.Heal, "heal", "", "shell `COMMAND` that undoes --inject")
	cmd.MarkFlagsRequiredTogether("inject", "heal")
	for _, other := range []string{"fault", "all", "storage", "random", "overlap", "alerts"} {
		cmd.MarkFlagsMutuallyExclusive("url", other)
		cmd.MarkFlagsMutuallyExclusive("no-faults", "inject", other)
	}
}
