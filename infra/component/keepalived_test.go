package component

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// A host may hold the virtual address only if its HAProxy responds and has an available node.
func TestKeepalivedCheckScript(t *testing.T) {
	bash, err := exec.LookPath("bash")
	require.NoError(t, err)
	script := filepath.Join(t.TempDir(), "check")
	require.NoError(t, os.WriteFile(script, []byte(CheckScript), 0o600))
	status := http.StatusOK
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, topology.AcceptsClientsPath, r.URL.Path)
		w.WriteHeader(status)
	}))
	serverURL, err := url.Parse(server.URL)
	require.NoError(t, err)
	passes := func() bool {
		return exec.CommandContext(t.Context(), bash, script, serverURL.Hostname(), serverURL.Port()).Run() == nil
	}
	assert.True(t, passes())
	status = http.StatusNotFound
	assert.False(t, passes(), "HAProxy has no available node")
	server.Close()
	assert.False(t, passes(), "HAProxy does not respond")
}
