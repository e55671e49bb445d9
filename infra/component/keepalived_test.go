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

// keepalived runs two checks to decide which host holds the virtual address. The check "answers" passes if
// HAProxy responds at all. The check "takes-clients" passes only if HAProxy also has an available node.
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
	passes := func(check string) bool {
		return exec.CommandContext(t.Context(), bash, script, serverURL.Hostname(), serverURL.Port(),
			check).Run() == nil
	}
	assert.True(t, passes("answers"))
	assert.True(t, passes("takes-clients"))
	status = http.StatusNotFound
	assert.True(t, passes("answers"))
	assert.False(t, passes("takes-clients"), "HAProxy has no available node")
	server.Close()
	assert.False(t, passes("answers"))
	assert.False(t, passes("takes-clients"))
}
