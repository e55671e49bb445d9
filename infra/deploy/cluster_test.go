//go:build cluster

package deploy

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
)

// TestUpAfterAKilledUp checks that `warren up` succeeds even though a killed Pulumi process has left a
// lock, pending operations and partly created containers.
//
//cluster:long
func TestUpAfterAKilledUp(t *testing.T) {
	s := livestack.New(t, nil)
	// Kill Pulumi as soon as one node's container exists.
	s.InterruptedUp(1, os.Kill)

	output, err := s.Warren("up").CombinedOutput()
	require.NoErrorf(t, err, "%s", output)
	assert.Contains(t, string(output), "The last run on stack "+s.Name+" (pid ")
	assert.Regexp(t, "did not finish creating container warren-"+s.Name+`-\S+: removing it`, string(output))

	assert.Contains(t, string(output), "ha_queue", "the queues are declared")

	stackOutputs, err := s.Pulumi.Outputs(t.Context())
	require.NoError(t, err)
	assert.Equal(t, "admin", stackOutputs["username"].Value)
}
