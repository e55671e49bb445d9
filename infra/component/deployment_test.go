package component

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/agentbinary"
	"warren/internal/engine"
	"warren/internal/tempnode"
	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
)

func TestTheNodesSettingDeterminesTheNodes(t *testing.T) {
	r, err := deploy(t, &enginetest.Fake{}, map[string]string{"nodes": "5"})
	require.NoError(t, err)
	assert.Equal(t, []string{enginetest.Stack}, mapKeys(r.OfType(topology.ClusterType)))
	assert.ElementsMatch(t, []string{"rabbit1", "rabbit2", "rabbit3", "rabbit4", "rabbit5"},
		mapKeys(r.OfType(topology.NodeComponentType)))
}

func TestTheComponentRunsThePreflightChecks(t *testing.T) {
	r := &pulumitest.Recorder{}
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		// The fake engine has too little memory for any cluster.
		_, err := newCluster(ctx, "orders", ClusterArgs{}, &enginetest.Fake{Memory: 1})
		return err
	}, pulumitest.WithRecorder(r))
	require.ErrorContains(t, err, "the machine has only")
	assert.Empty(t, r.OfType(pulumitest.Network))
}

func TestAllInvalidSettingsAreReportedAtOnce(t *testing.T) {
	r, err := deploy(t, &enginetest.Fake{},
		// The three mistakes are a count that is not a number, a misspelled key, and an unencrypted password.
		map[string]string{"nodes": "zero", "imgae": "rabbitmq:4.3", "adminPassword": "plain"})
	for _, want := range []string{"3 mistakes", "warren:nodes", "warren:imgae", "warren:adminPassword"} {
		assert.ErrorContains(t, err, want)
	}
	assert.Empty(t, r.Resources, "an invalid configuration must not declare any resources")
}

func TestInvalidSecrets(t *testing.T) {
	for value, want := range map[string]string{"": "is empty", "a b": "contains a character"} {
		_, err := deploy(t, &enginetest.Fake{}, map[string]string{"erlangCookie": value}, "erlangCookie")
		assert.ErrorContains(t, err, "warren:erlangCookie "+want)
	}
	_, err := deploy(t, &enginetest.Fake{}, map[string]string{"statsPassword": "s3cret"})
	assert.ErrorContains(t, err, "pulumi config set --secret warren:statsPassword")
}

func TestANewerStackIsRefused(t *testing.T) {
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	r.Outputs["warrenVersion"] = "99.0.0"
	require.ErrorContains(t, deployWith(t, r, deployedEngine(), nil), "install 99.0.0 or later")
	assert.Empty(t, r.Resources)
}

func TestAStackWhoseNodesCannotBeReadIsNotTakenForANewOne(t *testing.T) {
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	r.Outputs["warrenVersion"] = "0.1.0"
	r.Outputs["nodes"] = "rabbit1"
	require.ErrorContains(t, deployWith(t, r, deployedEngine(), nil), "cannot be read from its state")
	assert.Empty(t, r.Resources)
}

// Outputs in these two forms identify a stack that a development build of Warren deployed.
func TestAStackFromADevelopmentBuildIsRefused(t *testing.T) {
	for name, change := range map[string]func(outputs map[string]any){
		"without a self-test": func(outputs map[string]any) { delete(outputs, "selfTest") },
		"with a single Prometheus": func(outputs map[string]any) {
			outputs["monitoring"] = map[string]any{"prometheusUrl": "http://127.0.0.1:9090"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
			change(r.Outputs)
			require.ErrorContains(t, deployWith(t, r, deployedEngine(), nil), "was deployed by a development build")
			assert.Empty(t, r.Resources)
		})
	}
}

func TestOutputs(t *testing.T) {
	args := ClusterArgs{
		Secrets:       topology.Secrets{AdminPassword: "s3cret", StatsPassword: "s3cret"},
		Definitions:   "users: [{name: orders}]" + permissionsFor("orders"),
		UserPasswords: map[string]string{"orders": "s3cret"},
	}
	runProgram(t, func(ctx *pulumi.Context) error {
		c, err := newCluster(ctx, "orders", args, &enginetest.Fake{})
		require.NoError(t, err)
		// An output must be marked as secret if, and only if, it contains a password.
		for name, output := range c.Outputs {
			pulumi.ToOutput(output).ApplyT(func(value any) error {
				assert.Equal(t, strings.Contains(fmt.Sprint(value), "s3cret"), slices.Contains(SecretOutputs, name), name)
				return nil
			})
			assert.Equal(t, slices.Contains(SecretOutputs, name), pulumi.IsSecret(c.Output(name)), name)
		}
		assert.Subset(t, mapKeys(c.Outputs), []string{
			"amqpUrl", "amqpUrls", "managementUrl", "statsUrl", "username", "password", "users", "nodes",
			"caCertificate", "warrenVersion",
		})
		pulumi.All(c.AMQPURL, c.AMQPURLs, c.InternalAMQPURL, c.ManagementURL).ApplyT(func(values []any) error {
			urlFor := func(address string) string { return "amqp://orders:s3cret@" + address + "/%2F" }
			assert.Equal(t, []any{
				urlFor("127.0.0.1:5672"),
				[]string{urlFor("127.0.0.1:5673"), urlFor("127.0.0.1:5674"), urlFor("127.0.0.1:5675")},
				urlFor("haproxy:5672"), "http://127.0.0.1:15672",
			}, values)
			return nil
		})
		return nil
	})
}

// newCluster is like NewCluster, but uses the fake engine for every host.
func newCluster(
	ctx *pulumi.Context, name string, args ClusterArgs, docker *enginetest.Fake,
) (*Cluster, error) {
	connect := func(cluster *topology.Cluster, _ func(string) string) (engine.Group, error) {
		return enginesFor(cluster, docker), nil
	}
	d := &deployment{componentName: name, args: args, connect: connect, getAgentBinary: getTestAgent,
		testImage: passSelfTest}
	return d.run(ctx)
}

// passSelfTest is a replacement for the self-test that passes for every image.
func passSelfTest(context.Context, *engine.Client, tempnode.SelfTestOptions) (topology.SelfTest, error) {
	return topology.SelfTest{ModulesVersion: "test", RabbitMQ: enginetest.Release, OTP: 27}, nil
}

// testAgent is a placeholder that saves the tests from building the agent.
var testAgent = agentbinary.Binary{Source: "agent", Hash: "hash"}

func getTestAgent(context.Context, string, string) (agentbinary.Binary, error) { return testAgent, nil }

// parseStackArgs returns the arguments for a stack with the given settings. encrypted lists the
// settings that are treated as if they were encrypted in the stack file.
func parseStackArgs(settings map[string]string, encrypted ...string) *ClusterArgs {
	args := ParseArgs(settings, func(key string) bool { return slices.Contains(encrypted, key) })
	args.Name = enginetest.Stack
	args.PlainNames = true
	return args
}

// deploy deploys a new stack on a fake engine.
func deploy(
	t *testing.T, docker *enginetest.Fake, settings map[string]string, encrypted ...string,
) (*pulumitest.Recorder, error) {
	t.Helper()
	r := &pulumitest.Recorder{}
	return r, deployWith(t, r, docker, settings, encrypted...)
}

// deployWith is like deploy, but uses a recorder that can contain the state of a previous deployment.
func deployWith(
	t *testing.T, r *pulumitest.Recorder, docker *enginetest.Fake, settings map[string]string,
	encrypted ...string,
) error {
	t.Helper()
	return pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := newCluster(ctx, enginetest.Stack, *parseStackArgs(settings, encrypted...), docker)
		return err
	}, pulumitest.WithRecorder(r))
}
