package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/url"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"warren/internal/project"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/traffic"
)

// number is the constraint for numeric flag values, including durations.
type number interface{ ~int | ~int64 | ~float64 }

// checkPositive returns an error unless the value of a flag is greater than 0.
func checkPositive[T number](flag string, value T) error {
	if value > 0 {
		return nil
	}
	return usageErrorf("--%s %v: must be greater than 0", flag, value)
}

// checkNotNegative returns an error if the value of a flag is less than 0.
func checkNotNegative[T number](flag string, value T) error {
	if value >= 0 {
		return nil
	}
	return usageErrorf("--%s %v: must be at least 0", flag, value)
}

// completeStacks suggests the stacks that have a Pulumi.<name>.yaml in the working directory.
func completeStacks(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return project.Stacks("."), cobra.ShellCompDirectiveNoFileComp
}

// completeFaults suggests fault names, with their descriptions.
func completeFaults(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var suggestions []string
	for _, f := range fault.All() {
		suggestions = append(suggestions, f.Name+"\t"+f.Description)
	}
	return suggestions, cobra.ShellCompDirectiveNoFileComp
}

// completeWorkloads suggests workload names, with their descriptions.
func completeWorkloads(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var suggestions []string
	for _, w := range traffic.AllWorkloads() {
		suggestions = append(suggestions, w.Name+"\t"+w.String())
	}
	return suggestions, cobra.ShellCompDirectiveNoFileComp
}

// registerCompletion sets the shell completion for a flag. It panics if the flag does not exist.
func registerCompletion(cmd *cobra.Command, flag string, suggestions cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, suggestions); err != nil {
		panic(err)
	}
}

// endpointFlags select the addresses that a client connects to.
type endpointFlags struct {
	// urls contains the AMQP URLs to use instead of the stack's own.
	urls []string
	// direct connects to the nodes instead of the load balancers.
	direct bool
	// vhost is the virtual host to use with the stack's URLs, or empty for the default.
	vhost string
}

func (f *endpointFlags) register(flags *pflag.FlagSet) {
	flags.StringArrayVar(&f.urls, "url", nil,
		"connect to this `AMQP-URL` instead of the stack's load balancers (can be repeated)")
	flags.BoolVar(&f.direct, "direct", false, "connect directly to the nodes, bypassing the load balancer")
	flags.StringVar(&f.vhost, "vhost", "", "`NAME` of the virtual host (default: /)")
}

func (f *endpointFlags) virtualHost() string { return cmp.Or(f.vhost, topology.DefaultVirtualHost) }

// vhostHint returns the advice for a queue or an exchange that was not found.
func (f *endpointFlags) vhostHint(kind string) string {
	if len(f.urls) > 0 {
		return "If the " + kind + " is in another virtual host, put that into the URL"
	}
	return "If the " + kind + " is in another virtual host than " + f.virtualHost() + ", name it with --vhost"
}

// resolve returns the AMQP URLs to connect to. They contain passwords, so never print them.
//
// Without --url, the URLs come from the stack and log in as the administrator, who can access every queue.
// The stack outputs are then returned too. With --url, the returned outputs are nil, so TLS certificates
// are verified with the system's CAs.
func (f *endpointFlags) resolve(ctx context.Context, opts *options) ([]string, *topology.Outputs, error) {
	if len(f.urls) > 0 {
		if f.direct {
			return nil, nil, usageErrorf("--url and --direct cannot be used together")
		}
		if f.vhost != "" {
			return nil, nil, usageErrorf("--url and --vhost cannot be used together: put the virtual host in the URL")
		}
		return f.urls, nil, nil
	}
	outputs, err := opts.readOutputs(ctx)
	if err != nil {
		return nil, nil, err
	}
	outputs = outputs.AsAdministrator()
	stackURLs := outputs.BalancedAMQPURLs
	if f.direct {
		stackURLs = outputs.AMQPURLs
	}
	var urls []string
	for _, stackURL := range stackURLs {
		parsed, err := url.Parse(stackURL)
		if err != nil { // The error is not shown, because it may quote the password.
			return nil, nil, errors.New("the stack outputs contain an invalid AMQP URL")
		}
		parsed.Path, parsed.RawPath = "/"+f.virtualHost(), "/"+url.PathEscape(f.virtualHost())
		urls = append(urls, parsed.String())
	}
	return urls, &outputs, nil
}

// tlsConfig returns the TLS configuration for clients of a stack. It returns nil, which selects the
// defaults, if outputs is nil.
func tlsConfig(outputs *topology.Outputs) (*tls.Config, error) {
	if outputs == nil {
		return nil, nil
	}
	return outputs.TLSConfig()
}
