package project_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/project"
)

func TestCredentialsAreRemoved(t *testing.T) {
	for backend, want := range map[string]string{
		"postgres://me:s3cret@db/x":                       "postgres://me@db/x",
		"postgres://me:s3cret/?@s3cret@db/x":              "postgres://me@db/x",
		"postgres://me:s3cret#s3cret@db/x":                "postgres://me@db/x",
		`postgres://me:s3cret"%@db/x`:                     "postgres://me@db/x",
		"postgres://me:s3cret?a=s3cret@db/x":              "postgres://me@db/x",
		"postgres://db:5432/x?password=s3cret@s3cret":     "postgres://db:5432/x",
		"postgres://db/x?password=s3cret&sslmode=require": "postgres://db/x?sslmode=require",
		"postgres://db/x?table=t;password=s3cret":         "postgres://db/x",
		"azblob://states?storage_account=a&sig=s3cret":    "azblob://states?storage_account=a",
		"s3://b?endpoint=https%3A%2F%2Fme%3As3cret%40h":   "s3://b",
		"s3://id:s3cret/s3cret@b/p":                       "s3://b/p",
		"https://s3cret@example.com":                      "https://example.com",
		"file:///state?unheard_of=s3cret":                 "file:///state",
	} {
		assert.Equal(t, want, project.WithoutCredentials(backend))

		parsed, err := url.Parse(backend)
		var output strings.Builder
		w := &project.RedactingWriter{To: &output, Backend: backend}
		for _, b := range fmt.Appendf(nil, "%s %q\n%v %v end", backend, backend, parsed, err) {
			_, err := w.Write([]byte{b})
			require.NoError(t, err)
		}
		require.NoError(t, w.Flush())
		assert.NotContains(t, output.String(), "s3cret")
		assert.Contains(t, output.String(), " end")
	}
}

func TestAddressesWithoutCredentialsAreUnchanged(t *testing.T) {
	for _, address := range []string{
		"", "/usr/bin:/bin", "file:///home/me@example.com/state", "file://~", "ssh://root@192.0.2.1:22",
		"s3://b/p?region=eu-west-1&endpoint=http://minio:9000&s3ForcePathStyle=true",
		"gs://states/me@example.com", "s3://states/team@prod?region=eu-west-1",
	} {
		assert.Equal(t, address, project.WithoutCredentials(address))
		assert.Equal(t, address, project.Redact(address, address))
	}
}
