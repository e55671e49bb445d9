package deploy

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/pulumistate"
	"warren/topology"
)

func TestASummarySaysWhoseClientsAreDisconnected(t *testing.T) {
	step := func(op, name, role string) string {
		state := fmt.Sprintf(`{"type": %q, "inputs": {"name": %q, "labels": [{"label": %q, "value": %q}]}}`,
			pulumistate.ContainerType, name, topology.LabelRole, role)
		return fmt.Sprintf(`{"op": %q, "oldState": %s, "newState": %[2]s}`, op, state)
	}
	summarize := func(changes string, steps ...string) Summary {
		var p previewResult
		require.NoError(t, json.Unmarshal(fmt.Appendf(nil, `{"steps": [%s], "changeSummary": {%s}, "diagnostics": [
			{"severity": "warning", "message": "warning: using a plugin from $PATH at /x"},
			{"severity": "warning", "message": "warning: no TLS"}]}`, strings.Join(steps, ","), changes), &p))
		return p.summary("dev", nil, nil)
	}

	restart := summarize(`"replace": 2`, step("create-replacement", "rabbit1", topology.RoleNode),
		step("replace", "rabbit1", topology.RoleNode), step("replace", "rabbit1-join", topology.RoleJoinJob))
	require.Len(t, restart.Resources, 1)
	assert.Equal(t, "restart rabbit1", restart.Resources[0].String())
	assert.True(t, restart.HasChanges && restart.DisconnectsClients)
	assert.Equal(t, []string{"no TLS"}, restart.Warnings)

	growth := summarize(`"create": 1`, step("create", "rabbit4", topology.RoleNode))
	assert.True(t, growth.HasChanges)
	assert.False(t, growth.DisconnectsClients)
	assert.False(t, summarize(`"same": 30`).HasChanges)
}
