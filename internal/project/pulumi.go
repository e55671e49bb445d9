package project

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/rand"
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
)

// ErrNoPulumi says that there is no Pulumi CLI, neither on PATH nor among Warren's own tools.
var ErrNoPulumi = errors.New("there is no pulumi on PATH: `warren preview` downloads it, and in a clone " +
	"`make tools`")

// checksums are those of Pulumi's archives, as sha256sum prints them.
//
//go:embed pulumi.sha256
var checksums string

// pulumiVersion is that of the archives, such as "v3.259.0".
var pulumiVersion = regexp.MustCompile(`pulumi-(v[\d.]+)-`).FindStringSubmatch(checksums)[1]

// oldestPulumi is the oldest CLI that Warren works with, as in requiredPulumiVersion of its projects.
const oldestPulumi = "v3.250.0"

// hasRecentPulumi reports whether there is a Pulumi CLI on PATH that is not known to be too old.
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

func downloadFolder() string { return filepath.Join(Home(), "pulumi-"+pulumiVersion) }

// GetPulumi downloads the Pulumi CLI into Warren's directory in the user's home, and reports that on
// progress. It does nothing if the CLI is already there, or if a recent enough version is on PATH.
// PULUMI_RELEASES may name a mirror. Nothing is written if the archive has an unknown checksum.
func GetPulumi(ctx context.Context, progress io.Writer) error {
	file := filepath.Join(downloadFolder(), "pulumi")
	if exists(file) || hasRecentPulumi(ctx) {
		return nil
	}
	name := fmt.Sprintf("pulumi-%s-%s-%s.tar.gz", pulumiVersion, runtime.GOOS,
		strings.Replace(runtime.GOARCH, "amd64", "x64", 1))
	address := cmp.Or(os.Getenv("PULUMI_RELEASES"), "https://get.pulumi.com/releases/sdk") + "/" + name
	archive, err := download(ctx, address, func(size int64) {
		fmt.Fprintf(progress, "Downloading Pulumi %s (%d MB) into %s\n", pulumiVersion, size/1e6, downloadFolder())
	})
	sum := fmt.Sprintf("%x", sha256.Sum256(archive))
	if err == nil && !strings.Contains(checksums, sum+"  "+name) {
		err = fmt.Errorf("%s has the unknown SHA-256 %s", address, sum)
	}
	if err == nil {
		err = extract(archive, "pulumi/pulumi", file)
	}
	if err != nil {
		return fmt.Errorf("there is no pulumi %s or later on PATH, and it can't be downloaded (%w). Nothing was "+
			"changed: install Pulumi, or set PULUMI_RELEASES to a mirror of its releases", oldestPulumi, err)
	}
	return nil
}

// download returns what is at an address. It calls begin with the size, once the server has answered.
func download(ctx context.Context, address string, begin func(size int64)) ([]byte, error) {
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
	begin(response.ContentLength)
	return io.ReadAll(response.Body)
}

// extract writes a program in a gzipped tar archive to a file, which is whole or not there.
func extract(archive []byte, name, file string) error {
	unzipped, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return err
	}
	for files := tar.NewReader(unzipped); ; {
		header, err := files.Next()
		if err != nil {
			return fmt.Errorf("find %s in the archive: %w", name, err)
		}
		if header.Name != name {
			continue
		}
		content, err := io.ReadAll(files)
		if err := cmp.Or(err, os.MkdirAll(filepath.Dir(file), 0o700)); err != nil {
			return err
		}
		fresh := file + "." + rand.Text()
		defer os.Remove(fresh)
		if err := os.WriteFile(fresh, content, 0o755); err != nil {
			return err
		}
		return os.Rename(fresh, file)
	}
}
