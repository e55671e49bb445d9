package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"warren/internal/project"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/traffic"
)

// number is what a flag may count or measure.
type number interface{ ~int | ~int64 | ~float64 }

// positive returns an error if the value of a flag is not more than 0.
func positive[T number](flag string, value T) error {
	if value > 0 {
		return nil
	}
	return fmt.Errorf("--%s %v: must be more than 0", flag, value)
}

// notNegative returns an error if the value of a flag is less than 0.
func notNegative[T number](flag string, value T) error {
	if value >= 0 {
		return nil
	}
	return fmt.Errorf("--%s %v: must be at least 0", flag, value)
}

// completeStacks proposes the stacks that have a Pulumi.<name>.yaml in the working directory.
func completeStacks(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return project.Stacks("."), cobra.ShellCompDirectiveNoFileComp
}

// completeFaults proposes faults, with what they do.
func completeFaults(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var proposals []string
	for _, f := range fault.All() {
		proposals = append(proposals, f.Name+"\t"+f.Description)
	}
	return proposals, cobra.ShellCompDirectiveNoFileComp
}

// completeWorkloads proposes workloads, with what clients do.
func completeWorkloads(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var proposals []string
	for _, w := range traffic.AllWorkloads() {
		proposals = append(proposals, w.Name+"\t"+w.String())
	}
	return proposals, cobra.ShellCompDirectiveNoFileComp
}

// complete registers what a flag is completed with. The flag must exist.
func complete(cmd *cobra.Command, flag string, proposals cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, proposals); err != nil {
		panic(err)
	}
}

// endpoints are the flags that say where a client connects.
type endpoints struct {
	urls   []string
	direct bool
}

func (e *endpoints) register(flags *pflag.FlagSet) {
	flags.StringArrayVar(&e.urls, "url", nil,
		"connect to `AMQP-URL` instead of the stack's load balancers; may be given many times, for several "+
			"endpoints")
	flags.BoolVar(&e.direct, "direct", false, "connect to the nodes themselves, not through the load balancer")
}

// resolve returns the AMQP URLs to connect to, which hold passwords: never print them. Those of a stack are
// the administrator's, who may use every queue. It also returns the outputs they are from, nil if the user
// gave URLs, for which the machine's own authorities count.
func (e *endpoints) resolve(ctx context.Context, opts *options) ([]string, *topology.Outputs, error) {
	if len(e.urls) > 0 {
		if e.direct {
			return nil, nil, errors.New("--url and --direct exclude each other")
		}
		return e.urls, nil, nil
	}
	outputs, err := opts.read(ctx)
	if err != nil {
		return nil, nil, err
	}
	outputs = outputs.AsAdministrator()
	if e.direct {
		return outputs.AMQPURLs, &outputs, nil
	}
	return outputs.BalancedAMQPURLs, &outputs, nil
}

// tlsConfig is how clients recognise what they connect to; nil for the defaults.
func tlsConfig(outputs *topology.Outputs) (*tls.Config, error) {
	if outputs == nil {
		return nil, nil
	}
	return outputs.TLSConfig()
}
