// Package program connects Warren to Pulumi. It reads the settings and reports the errors of the Pulumi
// program in infra/main.go. With an installed warren command, Pulumi runs the same steps through a language
// plugin instead ([ServeLanguage]). [ServeProvider] serves the Pulumi package that makes Warren's cluster
// component available to programs in other languages.
package program

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/constant"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/component"
	"warren/topology/stackconfig"
)

// ReadSettings returns the arguments for the cluster that the stack's configuration describes. Invalid
// settings are reported by [component.NewCluster], all at once.
func ReadSettings(ctx *pulumi.Context) (*component.ClusterArgs, error) {
	// The context can only look up a given key. Finding misspelled keys requires the whole configuration.
	var config map[string]string
	if err := json.Unmarshal([]byte(cmp.Or(os.Getenv(pulumi.EnvConfig), "{}")), &config); err != nil {
		return nil, fmt.Errorf("reading the stack's configuration from %s: %w", pulumi.EnvConfig, err)
	}
	return argsFromConfig(ctx, config), nil
}

// Report writes err to Pulumi's log, and returns an error that matches [component.ErrReported]. Left to
// pulumi.Run, a mistake in the settings would be shown as an unhandled error of the program.
func Report(ctx *pulumi.Context, err error) error {
	return errors.Join(component.ErrReported, ctx.Log.Error(err.Error(), nil))
}

// ExitOnError ends the process unless err is nil. It prints an error that has not been reported yet.
func ExitOnError(err error) {
	if err == nil {
		return
	}
	if !errors.Is(err, component.ErrReported) {
		fmt.Fprintln(os.Stderr, err)
	}
	// This exit status tells Pulumi that the error has already been shown.
	os.Exit(constant.ExitStatusLoggedError)
}

// argsFromConfig converts a stack's configuration to the arguments of its only cluster, which is named after
// the stack.
func argsFromConfig(ctx *pulumi.Context, config map[string]string) *component.ClusterArgs {
	keys := stackconfig.Keys(ctx.Project(), config)
	settings := map[string]string{}
	for name, key := range keys {
		settings[name] = config[key]
	}
	// The program uses only the namespaces below, so any other namespace is a typo. Such a key is added to the
	// settings with its namespace, so that it is reported as a problem.
	for key, value := range config {
		namespace, _, _ := strings.Cut(key, ":")
		if !slices.Contains([]string{"warren", ctx.Project(), "docker", "pulumi"}, namespace) {
			settings[key] = value
		}
	}
	args := component.ParseArgs(settings, func(name string) bool { return ctx.IsConfigSecret(keys[name]) })
	args.Name = ctx.Stack()
	args.PlainNames = true
	return args
}
