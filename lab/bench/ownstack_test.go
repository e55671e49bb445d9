package bench

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A deployment without the stack's image would be an upgrade.
func TestEveryDeploymentHasTheSettingsOfTheStack(t *testing.T) {
	s := ownStack{t.TempDir(), []string{"warren:image=warren/rabbitmq:3.10"}}
	tools := filepath.Join(s.project, "tools")
	require.NoError(t, os.Mkdir(tools, 0o755))
	const tool = "#!/bin/sh\necho $* >>calls\n"
	require.NoError(t, os.WriteFile(filepath.Join(tools, "stack"), []byte(tool), 0o755))
	for _, further := range [][]string{nil, {"warren:heartbeatSeconds=30"}} {
		_, err := s.up(t.Context(), further...)
		require.NoError(t, err)
	}
	calls, err := os.ReadFile(filepath.Join(s.project, "calls"))
	require.NoError(t, err)
	assert.Equal(t, "up bench --config warren:image=warren/rabbitmq:3.10\n"+
		"up bench --config warren:image=warren/rabbitmq:3.10 --config warren:heartbeatSeconds=30\n", string(calls))
}
