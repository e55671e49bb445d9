package project

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"

	"golang.org/x/mod/semver"

	"warren/internal/atomicfile"
)

// ErrNoPulumi means that the Pulumi CLI is neither on PATH nor among Warren's own tools.
var ErrNoPulumi = errors.New("there is no pulumi on PATH: run `warren preview` to download it, or `make " +
	"tools` in a clone")

// checksums contains the checksums of Pulumi's release archives, in the format of sha256sum.
//
//go:embed pulumi.sha256
var checksums string

// pulumiVersion is the version of the archives in checksums, such as "v3.281.0".
var pulumiVersion = regexp.MustCompile(`pulumi-(v[\d.]+)-`).FindStringSubmatch(checksums)[1]

// oldestPulumi is the oldest version of the CLI that Warren supports. It matches requiredPulumiVersion in
// the projects that Warren creates.
const oldestPulumi = "v3.250.0"

// hasRecentPulumi reports whether there is a Pulumi CLI on PATH whose version is at least oldestPulumi. A
// CLI whose version cannot be determined is assumed to be recent enough.
func hasRecentPulumi(ctx context.Context) bool {
	if _, err := exec.LookPath("pulumi"); err != nil {
		return false
	}
	command := exec.CommandContext(ctx, "pulumi", "version")
	command.Env = append(command.Environ(), "PULUMI_SKIP_UPDATE_CHECK=true")
	output, err := command.Output()
	version := "v" + strings.TrimPrefix(strings.TrimSpace(string(output)), "v")
	return err != nil || !semver.IsValid(version) || semver.Compare(version, oldestPulumi) >= 0
}

// downloadDir returns the directory in which [EnsurePulumi] stores the downloaded CLI.
func downloadDir() string { return filepath.Join(Home(), "pulumi-"+pulumiVersion) }

// EnsurePulumi downloads the Pulumi CLI into Warren's directory in the user's home, and prints a progress
// message. It does nothing if the CLI has already been downloaded, or if a recent enough version is on
// PATH. The environment variable PULUMI_RELEASES can point to a mirror. Nothing is written if the archive
// has an unknown checksum.
func EnsurePulumi(ctx context.Context, progress io.Writer) error {
	file := filepath.Join(downloadDir(), "pulumi")
	if exists(file) || hasRecentPulumi(ctx) {
		return nil
	}
	if err := installPulumi(ctx, file, progress); err != nil {
		return fmt.Errorf("there is no pulumi %s or later on PATH, and it cannot be downloaded (%w). Nothing "+
			"was changed: install Pulumi, or set PULUMI_RELEASES to a mirror of its releases", oldestPulumi, err)
	}
	return nil
}

// installPulumi downloads the release archive for this machine, verifies its checksum, and extracts the CLI
// to file.
func installPulumi(ctx context.Context, file string, progress io.Writer) error {
	architecture := strings.Replace(runtime.GOARCH, "amd64", "x64", 1)
	name := fmt.Sprintf("pulumi-%s-%s-%s.tar.gz", pulumiVersion, runtime.GOOS, architecture)
	address := cmp.Or(os.Getenv("PULUMI_RELEASES"), "https://get.pulumi.com/releases/sdk") + "/" + name
	archive, err := download(ctx, address, func(size int64) {
		fmt.Fprintf(progress, "Downloading Pulumi %s (%d MB) into %s\n", pulumiVersion, size/1e6, downloadDir())
	})
	if err != nil {
		return err
	}

	sum := fmt.Sprintf("%x", sha256.Sum256(archive))
	if !strings.Contains(checksums, sum+"  "+name) {
		return fmt.Errorf("%s has the unknown SHA-256 %s", address, sum)
	}
	return extract(archive, "pulumi/pulumi", file)
}

// download returns the contents of a URL. It calls onStart with the size as soon as the server responds.
func download(ctx context.Context, address string, onStart func(size int64)) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", address, response.Status)
	}
	onStart(response.ContentLength)
	return io.ReadAll(response.Body)
}

// extract copies the named executable from a gzipped tar archive to a file. The file is created atomically.
func extract(archive []byte, name, file string) error {
	unzipped, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return err
	}
	tarReader := tar.NewReader(unzipped)
	for {
		header, err := tarReader.Next()
		if err != nil {
			return fmt.Errorf("looking for %s in the archive: %w", name, err)
		}
		if header.Name != name {
			continue
		}
		content, err := io.ReadAll(tarReader)
		if err != nil {
			return err
		}
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			return err
		}
		return atomicfile.Write(file, content, 0o755)
	}
}
