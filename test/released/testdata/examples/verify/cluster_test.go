//go:build cluster

package example

import (
	"context"
	"crypto/rand"
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/auto"
	"github.com/stretchr/testify/require"

	"warren/verify"
	"warren/verify/verifytest"
)

func TestCluster(t *testing.T) {
	// The stack has a temporary backend, so the test cannot touch any of your stacks.
	t.Setenv("PULUMI_BACKEND_URL", "file://"+t.TempDir())
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", rand.Text())
	stack, err := auto.NewStackInlineSource(t.Context(), "test", "verify", Program, auto.WorkDir(t.TempDir()))
	require.NoError(t, err)
	t.Cleanup(func() {
		_, err := stack.Destroy(context.Background())
		require.NoError(t, err)
	})

	result, err := stack.Up(t.Context())
	require.NoError(t, err)
	outputs, err := verify.AutomationOutputs(result.Outputs)
	require.NoError(t, err)

	verifytest.Run(t, outputs, verify.Options{})
}
