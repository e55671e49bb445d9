package fault

import (
	"crypto/rand"
	"testing"

	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
)

// A claim is the exclusive right to inject and heal faults in a stack. It must not affect other stacks, and
// must be available again after its release.
func TestClaimIsExclusivePerStack(t *testing.T) {
	owner := rand.Text()
	claim := func(stack string) (func(), error) {
		c, err := cluster.Open(topology.Outputs{
			Stack: stack, Owner: owner, ManagementURL: "http://127.0.0.1:15671", Nodes: make([]topology.NodeOutput, 3),
		})
		require.NoError(t, err)
		defer c.Close()
		return Claim(t.Context(), c)
	}
	release, err := claim("dev")
	require.NoError(t, err)
	_, err = claim("dev")
	require.ErrorContains(t, err, "another warren command is injecting or healing faults in stack dev")

	releaseOther, err := claim("staging")
	require.NoError(t, err)
	releaseOther()
	release()
	release, err = claim("dev")
	require.NoError(t, err)
	release()
}
