package render_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// After the administrator is renamed, StaleUsers must report the previous administrator so that it is
// deleted. It must not report users that Warren did not create, or users that Warren still manages.
func TestPreviousAdministratorIsStale(t *testing.T) {
	// tagsByUser simulates the users of a cluster. It starts with two users that Warren did not create.
	tagsByUser := map[string][]string{"somebody": {"administrator"}, "app": {}}
	for _, username := range []string{"admin", "operator"} { // Deploy two configurations in turn.
		c, err := stackconfig.New("dev", topology.Config{Username: username})
		require.NoError(t, err)
		text, err := render.Administrator(c, sampleSecrets)
		require.NoError(t, err)
		var d render.DefinitionsFile
		require.NoError(t, json.Unmarshal([]byte(text), &d))
		for _, user := range d.Users { // Simulate the import.
			tagsByUser[user.Name] = user.Tags
		}
		if username == "admin" {
			assert.Empty(t, topology.StaleUsers(c.ManagedUsers(), tagsByUser))
			continue
		}
		assert.Equal(t, []string{"admin"}, topology.StaleUsers(c.ManagedUsers(), tagsByUser))

		// Recreate admin as someone else would, without the tag that marks the users that Warren created.
		tagsByUser["admin"] = []string{"administrator"}
		assert.Empty(t, topology.StaleUsers(c.ManagedUsers(), tagsByUser),
			"a user without Warren's tag must be kept")
	}
}
