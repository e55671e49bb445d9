package main

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/migrate"
)

func TestForceToleratesOnlyAnUnreachableOldCluster(t *testing.T) {
	reject := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
	})
	from := func(server *httptest.Server) []string {
		t.Cleanup(server.Close)
		return []string{strings.Replace(server.URL, "://", "://admin@", 1)}
	}
	unreachable := []string{"http://admin@127.0.0.1:1"}
	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	force := migrate.Options{Force: true}
	connect := func(old oldClusterFlags) error {
		c := migrateCommand{old: old, migrationOptions: force}
		_, err := c.connect(cmd, nil)
		return err
	}

	t.Setenv(oldPasswordVariable, "")
	assert.ErrorContains(t, connect(oldClusterFlags{managementURLs: unreachable}), oldPasswordVariable)
	t.Setenv(oldPasswordVariable, "secret")
	for wantErr, old := range map[string]oldClusterFlags{
		"specify the old cluster": {},
		"--ca: open":              {managementURLs: unreachable, caFile: "missing.pem"},
		"rejected the user name":  {managementURLs: from(httptest.NewServer(reject))},
		"cannot be verified":      {managementURLs: from(httptest.NewTLSServer(reject))},
	} {
		assert.ErrorContains(t, connect(old), wantErr)
	}

	_, _, err := oldClusterFlags{managementURLs: unreachable}.readDefinitions(cmd)
	assert.True(t, force.Tolerates(err), err)
	assert.False(t, migrate.Options{}.Tolerates(err))
}

func TestMigrationStatusCountsWhatItOmits(t *testing.T) {
	status := migrate.Status{Immovable: make([]migrate.Immovable, maxMigrationRows+2)}
	for i := range maxMigrationRows + 3 {
		status.Clients = append(status.Clients, migrate.Client{User: strconv.Itoa(i)})
	}
	var text strings.Builder
	require.NoError(t, printMigrationStatus(&text, status))
	assert.Contains(t, text.String(), "\n  and 2 more\nClients of the old cluster:")
	assert.Contains(t, text.String(), "connection\n  and 3 more\n")
}
