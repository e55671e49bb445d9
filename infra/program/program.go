// Package program contains the entry points through which Pulumi runs Warren. [Run] is the Pulumi program
// of a stack. In a clone of Warren's repository, Pulumi compiles that program from source. With an
// installed warren command, Pulumi runs it through a language plugin instead ([ServeLanguage]).
// [ServeProvider] serves the Pulumi package that makes Warren's cluster component available to programs in
// other languages.
package program

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/component"
	"warren/topology"
	"warren/topology/stackconfig"
)

// Defaults selects the values of the settings that a stack does not specify.
type Defaults int

// See [stackconfig.ForProduction] for how the two sets of defaults differ.
const (
	// Production selects the official images and RabbitMQ's conventional ports.
	Production Defaults = iota
	// Clone selects the defaults for a clone of Warren's repository, which are locally built images and the
	// ports used in the tutorial.
	Clone
)

// Run deploys the cluster that a stack's configuration describes, and exports its outputs. Without options,
// the stack is taken from the environment variables that Pulumi sets. The error is [component.ErrReported]
// if the cause has already been written to Pulumi's log.
func Run(defaults Defaults, opts ...pulumi.RunOption) error {
	var args *component.ClusterArgs
	// A RunOption is the hook through which the program sees the whole configuration. Pulumi calls captureArgs
	// before it runs the function below.
	captureArgs := func(info *pulumi.RunInfo) { args = argsFromConfig(info) }
	return pulumi.RunErr(func(ctx *pulumi.Context) error {
		args.Name = ctx.Stack()
		args.PlainNames = true
		args.Development = defaults == Clone
		cluster, err := component.NewCluster(ctx, ctx.Stack(), args)
		if err != nil {
			return errors.Join(component.ErrReported, ctx.Log.Error(err.Error(), nil))
		}
		for _, name := range slices.Sorted(maps.Keys(cluster.Outputs)) {
			ctx.Export(name, cluster.Outputs[name])
		}
		if file := os.Getenv(topology.AddressesVariable); file != "" {
			text, err := json.Marshal(cluster.Addresses)
			if err != nil {
				return err
			}
			return os.WriteFile(file, text, 0o600)
		}
		return nil
	}, append(opts, captureArgs)...)
}

// argsFromConfig converts a stack's configuration to the component's arguments.
func argsFromConfig(info *pulumi.RunInfo) *component.ClusterArgs {
	keys := stackconfig.Keys(info.Project, info.Config)
	settings := map[string]string{}
	for name, key := range keys {
		settings[name] = info.Config[key]
	}
	// The program uses only the namespaces below, so any other namespace is a typo. Such a key is added to the
	// settings with its namespace, so that it is reported as a problem.
	for key, value := range info.Config {
		namespace, _, _ := strings.Cut(key, ":")
		if !slices.Contains([]string{"warren", info.Project, "docker", "pulumi"}, namespace) {
			settings[key] = value
		}
	}
	return component.ParseArgs(settings, func(name string) bool {
		return slices.Contains(info.ConfigSecretKeys, keys[name])
	})
}
