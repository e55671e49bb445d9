package project

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBackendDirectory(t *testing.T) {
	t.Setenv("HOME", "/home/me")
	for backend, want := range map[string]string{
		"file:///srv/state":                 "/srv/state",
		"file:///srv/a%20b?no_tmp_dir=true": "/srv/a b",
		"file://~/state":                    "/home/me/state",
		"file://~":                          "/home/me",
		"file://./state":                    "state",
		"s3://states":                       "",
		"https://api.pulumi.com":            "",
		"":                                  "",
	} {
		dir, ok := BackendDir(backend)
		assert.Equal(t, want != "", ok, backend)
		if ok {
			assert.Equal(t, want, filepath.Clean(dir), backend)
		}
	}
}
