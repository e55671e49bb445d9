package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCustomPluginsAreFound(t *testing.T) {
	root := t.TempDir()
	// shipped contains the plugins of Debian's RabbitMQ package, and custom those that the operator adds.
	shipped := filepath.Join(root, "usr/lib/rabbitmq/lib/rabbitmq_server-4.3.6/plugins")
	custom := filepath.Join(root, "usr/lib/rabbitmq/plugins")
	require.NoError(t, os.MkdirAll(shipped, 0o750))
	assert.Empty(t, pluginsEnvironment(root), "there are no additional plugins")
	require.NoError(t, os.MkdirAll(custom, 0o750))
	assert.Equal(t, []string{"RABBITMQ_PLUGINS_DIR=" + custom + ":" + shipped}, pluginsEnvironment(root))
	t.Setenv("RABBITMQ_PLUGINS_DIR", "/elsewhere")
	assert.Empty(t, pluginsEnvironment(root), "the image's own setting must be kept")
}
