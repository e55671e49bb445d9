// Package program has the ways in which Pulumi runs Warren: as the program of a stack, which is compiled in a
// clone and is a language plugin where Warren is installed, and as the package that gives the component to
// programs in other languages.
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

// Defaults say what a stack gets for the settings that it leaves out.
type Defaults int

// The defaults: see [stackconfig.ForProduction] for how they differ.
const (
	Production Defaults = iota
	Clone
)

// Run deploys the cluster that a stack's configuration describes, and exports its outputs. Without options,
// Pulumi names the stack in the environment. The error is [component.ErrReported] if Pulumi shows the reason.
func Run(defaults Defaults, opts ...pulumi.RunOption) error {
	var args *component.ClusterArgs
	capture := func(info *pulumi.RunInfo) { args = argsOf(info) }
	return pulumi.RunErr(func(ctx *pulumi.Context) error {
		args.Name, args.PlainNames, args.Development = ctx.Stack(), true, defaults == Clone
		cluster, err := component.NewCluster(ctx, ctx.Stack(), args)
		if err != nil {
			return errors.Join(component.ErrReported, ctx.Log.Error(err.Error(), nil))
		}
		for _, name := range slices.Sorted(maps.Keys(cluster.Outputs)) {
			ctx.Export(name, cluster.Outputs[name])
		}
		if file := os.Getenv(topology.AddressesVariable); file != "" {
			text, err := json.Marshal(cluster.Addresses)
			return errors.Join(err, os.WriteFile(file, text, 0o600))
		}
		return nil
	}, append(opts, capture)...)
}

// argsOf returns the arguments that a stack's configuration stands for.
func argsOf(info *pulumi.RunInfo) *component.ClusterArgs {
	keys, settings := stackconfig.Keys(info.Project, info.Config), map[string]string{}
	for name, key := range keys {
		settings[name] = info.Config[key]
	}
	// The program has no providers but these, so that any other namespace is a misspelt one.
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
