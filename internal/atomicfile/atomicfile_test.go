package atomicfile

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestNothingRedirectsAWrite(t *testing.T) {
	for kind, plant := range map[string]func(victim, path string) error{
		"symbolic link": os.Symlink,
		"hard link":     os.Link,
		"dangling link": func(victim, path string) error { return os.Symlink(victim+".missing", path) },
		"pipe":          func(_, path string) error { return syscall.Mkfifo(path, 0o600) },
	} {
		t.Run(kind, func(t *testing.T) {
			t.Chdir(t.TempDir())
			require.NoError(t, os.WriteFile("victim", []byte("precious"), 0o600))
			require.NoError(t, plant("victim", "file"))

			require.ErrorIs(t, WriteNew("file", []byte("new"), 0o600), fs.ErrExist)
			require.NoError(t, Write("file", []byte("new"), 0o600))

			for name, want := range map[string]string{"victim": "precious", "file": "new"} {
				content, err := os.ReadFile(name)
				require.NoError(t, err)
				assert.Equal(t, want, string(content))
			}
			names, err := filepath.Glob("*")
			require.NoError(t, err)
			assert.Equal(t, []string{"file", "victim"}, names)
		})
	}
}

func TestRewriteKeepsALinkAndPrivatePermissions(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("target", []byte("old"), 0o600))
	require.NoError(t, os.Symlink("target", "link"))
	require.NoError(t, Rewrite("link", []byte("new")))

	content, err := os.ReadFile("target")
	require.NoError(t, err)
	assert.Equal(t, "new", string(content))
	info, err := os.Stat("link")
	require.NoError(t, err)
	assert.Equal(t, fs.FileMode(0o600), info.Mode())
}
