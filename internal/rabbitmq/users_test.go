package rabbitmq_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/topology"
)

func TestAdministratorIsImportedOnce(t *testing.T) {
	// The tag "warren-1" stands for the administrator's current password, and "warren-0" for an earlier one.
	definitions := rabbitmq.UserDefinitions(`{"users":[{"name":"admin","tags":["administrator","warren-1"]}]}`)
	for name, test := range map[string]struct {
		// users is the list of users that the management API returns.
		users       string
		needsImport bool
	}{
		"a new cluster":               {`[{"name":"warren-agent","tags":["administrator"]}]`, true},
		"another password":            {`[{"name":"admin","tags":["administrator","warren-0"]}]`, true},
		"another user's tag":          {`[{"name":"other","tags":["administrator","warren-1"]}]`, true},
		"already imported":            {`[{"name":"admin","tags":["administrator","warren-1"]}]`, false},
		"already imported, more tags": {`[{"name":"admin","tags":["x","warren-1","administrator"]}]`, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := &fakeAPI{password: topology.Secrets{ErlangCookie: cookie}.AgentPassword(), usersJSON: test.users}
			client, _ := newTestClient(t, s)
			has, err := client.HasUsers(t.Context(), node, definitions)
			require.NoError(t, err)
			assert.Equal(t, !test.needsImport, has)
			// ImportUsers always imports. The caller is expected to skip it if HasUsers is true.
			require.NoError(t, client.ImportUsers(t.Context(), node, definitions))
			assert.JSONEq(t, string(definitions), s.imported[0])
		})
	}
}
