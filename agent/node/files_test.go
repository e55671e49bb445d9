package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestFirstMissingFile(t *testing.T) {
	directory := t.TempDir()
	conf := filepath.Join(t.TempDir(), "rabbitmq.conf")
	absent := filepath.Join(t.TempDir(), "absent")
	require.NoError(t, os.WriteFile(conf, []byte("ssl_options.certfile = "+directory+"/certificate.pem\n"+
		"ssl_options.cacertfile = "+directory+"/client-ca.pem\nheartbeat = 60\n"), 0o600))
	write := func(name string) {
		require.NoError(t, os.WriteFile(filepath.Join(directory, name), nil, 0o600))
	}
	// The arguments after the directory are configuration files. One that does not exist is skipped. The
	// result is the first file in the directory that a configuration file refers to, but that does not exist.
	assert.Equal(t, directory+"/certificate.pem", firstMissingFile(directory, absent, conf))
	write("certificate.pem")
	assert.Equal(t, directory+"/client-ca.pem", firstMissingFile(directory, absent, conf))
	write("client-ca.pem")
	assert.Empty(t, firstMissingFile(directory, absent, conf))
}
