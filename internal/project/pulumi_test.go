package project

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestPulumiIsDownloadedOnceIfItsChecksumIsKnown(t *testing.T) {
	var archive bytes.Buffer
	zipped := gzip.NewWriter(&archive)
	tarWriter := tar.NewWriter(zipped)
	for _, name := range []string{"pulumi/pulumi-watch", "pulumi/pulumi"} {
		require.NoError(t, tarWriter.WriteHeader(&tar.Header{Name: name, Size: int64(len(name))}))
		_, err := io.WriteString(tarWriter, name)
		require.NoError(t, err)
	}
	require.NoError(t, tarWriter.Close())
	require.NoError(t, zipped.Close())
	var requested []string
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requested = append(requested, path.Base(r.URL.Path))
		_, _ = w.Write(archive.Bytes())
	}))
	defer mirror.Close()
	t.Setenv("PULUMI_RELEASES", mirror.URL)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("PATH", "")

	require.ErrorContains(t, EnsurePulumi(t.Context(), io.Discard), "has the unknown SHA-256")
	assert.NoDirExists(t, Home())
	assert.Contains(t, checksums, requested[0], "the archive for this machine must have a pinned checksum")

	// Accept the checksum of the fake archive. Of the next two calls, only the first may download it. Together
	// with the rejected download above, that makes two requests.
	defer func(pinned string) { checksums = pinned }(checksums)
	checksums = fmt.Sprintf("%x  %s\n", sha256.Sum256(archive.Bytes()), requested[0])
	require.NoError(t, EnsurePulumi(t.Context(), io.Discard))
	require.NoError(t, EnsurePulumi(t.Context(), io.Discard))
	assert.Len(t, requested, 2)
	content, err := os.ReadFile(filepath.Join(downloadDir(), "pulumi"))
	require.NoError(t, err)
	assert.Equal(t, "pulumi/pulumi", string(content))
}

func TestAPulumiThatIsTooOldDoesNotPreventTheDownload(t *testing.T) {
	bin := t.TempDir()
	t.Setenv("HOME", t.TempDir())
	t.Setenv("PATH", bin)
	t.Setenv("PULUMI_RELEASES", "http://127.0.0.1:1")
	install := func(version string) {
		require.NoError(t, os.WriteFile(filepath.Join(bin, "pulumi"), []byte("#!/bin/sh\necho "+version), 0o700))
	}
	install(oldestPulumi)
	require.NoError(t, EnsurePulumi(t.Context(), io.Discard))
	// This version is older than oldestPulumi, so Warren tries to download Pulumi, from a server that does not
	// exist.
	install("v3.99.0")
	assert.ErrorContains(t, EnsurePulumi(t.Context(), io.Discard), "cannot be downloaded")

	// Once Warren has downloaded its own Pulumi, the download directory comes first on PATH, before the
	// directory with the old version.
	root := t.TempDir()
	standaloneProject := []byte("name: a\nruntime: warren")
	require.NoError(t, os.WriteFile(filepath.Join(root, "Pulumi.yaml"), standaloneProject, 0o600))
	require.NoError(t, os.MkdirAll(downloadDir(), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(downloadDir(), "pulumi"), nil, 0o700))
	assert.Equal(t, downloadDir()+":"+bin, Env(t.Context(), root)["PATH"])
}
