package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAReplacedArchiveDoesNotChangeWhatACommandDoes(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("text.warren", []byte("users: [{name: intruder}]\n"), 0o600))
	assert.True(t, isArchive("text.warren"), "it must not be declared as definitions")

	require.NoError(t, os.Symlink(t.TempDir(), "link.warren"))
	assert.False(t, isDirectory("link.warren"))
	assert.True(t, isDirectory("link.warren/"))
}
