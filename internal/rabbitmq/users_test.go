package rabbitmq_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/topology"
)

func TestAnAdministratorIsGivenOnce(t *testing.T) {
	given := rabbitmq.UserDefinitions(`{"users":[{"name":"admin","tags":["administrator","warren-1"]}]}`)
	for name, test := range map[string]struct {
		users string
		given bool
	}{
		"a new cluster":           {`[{"name":"warren-agent","tags":["administrator"]}]`, true},
		"another password":        {`[{"name":"admin","tags":["administrator","warren-0"]}]`, true},
		"another user's tag":      {`[{"name":"other","tags":["administrator","warren-1"]}]`, true},
		"given before":            {`[{"name":"admin","tags":["administrator","warren-1"]}]`, false},
		"given, with more rights": {`[{"name":"admin","tags":["x","warren-1","administrator"]}]`, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := &server{password: topology.Secrets{ErlangCookie: cookie}.AgentPassword(), users: test.users}
			client, _ := start(t, s)
			has, err := client.HasUsers(t.Context(), node, given)
			require.NoError(t, err)
			assert.Equal(t, !test.given, has)
			require.NoError(t, client.ImportUsers(t.Context(), node, given))
			assert.JSONEq(t, string(given), s.imported[0])
		})
	}
}
