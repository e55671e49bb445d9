package program

import (
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/pulumitest"
)

// Settings are read from the project's own namespace, here "shop", as well as from the namespace "warren".
func TestSettingsOfAProjectWithAnotherName(t *testing.T) {
	t.Setenv(pulumi.EnvConfig, `{"shop:nodes": "3", "shop:logLevel": "debug", "shop:adminPassword": "secret",
		"warren:nodes": "5", "docker:host": "ssh://h1"}`)
	ctx, err := pulumi.NewContext(t.Context(), pulumi.RunInfo{
		Project: "shop", Stack: "prod", ConfigSecretKeys: []string{"shop:adminPassword"},
	})
	require.NoError(t, err)
	args, err := ReadSettings(ctx)
	require.NoError(t, err)
	assert.Equal(t, "prod", args.Name)
	assert.Equal(t, 5, args.Settings.Nodes.Count, "the warren namespace must take precedence")
	assert.Equal(t, "debug", args.Settings.LogLevel)
	assert.Equal(t, "secret", args.Secrets.AdminPassword)
}

// The inputs are those that a Pulumi program passes when it uses Warren as a component provider. Numbers
// arrive as float64.
func TestInputsOfThePackage(t *testing.T) {
	require.NoError(t, pulumi.RunErr(func(ctx *pulumi.Context) error {
		args, err := argsFromInputs(ctx, pulumi.Map{
			"name": pulumi.String("mail"), "nodes": pulumi.Float64(5),
			"ports":         pulumi.Map{"amqp": pulumi.Float64(6000)},
			"definitions":   pulumi.Map{"queues": pulumi.Array{pulumi.Map{"name": pulumi.String("outbox")}}},
			"userPasswords": pulumi.ToSecret(pulumi.StringMap{"mail": pulumi.String("s3cret")}),
		})
		require.NoError(t, err)
		assert.Equal(t, "mail", args.Name)
		assert.Equal(t, 5, args.Settings.Nodes.Count)
		assert.Equal(t, 6000, args.Settings.Ports.AMQP)
		assert.JSONEq(t, `{"queues": [{"name": "outbox"}]}`, args.Definitions)
		assert.Equal(t, map[string]string{"mail": "s3cret"}, args.UserPasswords)

		_, err = argsFromInputs(ctx, pulumi.Map{"image": pulumi.UnsafeUnknownOutput(nil)})
		assert.ErrorContains(t, err, "input image is not known")
		return nil
	}, pulumitest.WithRecorder(&pulumitest.Recorder{})))
}
