package tools_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
	"warren/test/pulumienv"
)

// withoutDownloads makes every download fail immediately, with curl's exit status for an unknown host.
func (p *project) withoutDownloads() {
	p.fakeProgram("curl", "exit 6")
}

// withGo puts a fake go command on PATH. The fake handles `go env` itself, and runs the script for all
// other commands. withGo also adds a fake df that reports ample free space.
func (p *project) withGo(script string) {
	p.fakeProgram("go", `case "$1 $2" in
		"env GOVERSION") echo go1.20 ;;
		"env GOPROXY") echo https://proxy.example ;;
		"env "*) echo / ;;
		*) `+script+` ;;
		esac`)
	p.fakeProgram("df", "echo; echo x x x 99999999")
}

// fakeBuild is a script for withGo that simulates a successful build. It writes a trivial executable to the
// path that follows -o.
const fakeBuild = `while [ $# -gt 0 ]; do [ "$1" != -o ] || { echo 'true' >"$2"; chmod +x "$2"; }; shift; done`

func TestInstallUsesARecentInstalledPulumi(t *testing.T) {
	p := newProject(t)
	p.withoutDownloads()
	// 3.250.0 is the oldest Pulumi version that tools/install accepts.
	p.fakeProgram("pulumi", "[ $1 != version ] || echo v3.250.0")
	p.fakeProgram("pulumi-language-go", "")
	output, err := p.install()
	require.NoError(t, err, output)
	assert.NoFileExists(t, p.file(".warren/tools/pulumi"))
}

func TestInstallIgnoresAnOutdatedInstalledPulumi(t *testing.T) {
	p := newProject(t)
	p.withoutDownloads()
	p.fakeProgram("pulumi", "[ $1 != version ] || echo v3.99.0")
	p.fakeProgram("pulumi-language-go", "")
	p.withGo(fakeBuild)
	output, err := p.install()
	require.NoError(t, err, output)
	assert.FileExists(t, p.file(".warren/tools/pulumi"))
	assert.FileExists(t, p.file(".warren/tools/pulumi-language-go"))
}

func TestInstallUsesTheOfficialDownload(t *testing.T) {
	p := newProject(t)
	release := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(release, "pulumi"), 0o755))
	for name, script := range map[string]string{
		"pulumi":             "#!/usr/bin/env bash\n[ $1 != version ] || echo v3.281.0\n",
		"pulumi-language-go": "#!/usr/bin/env bash\n",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(release, "pulumi", name), []byte(script), 0o755))
	}
	for _, system := range []string{"linux-x64", "linux-arm64", "darwin-x64", "darwin-arm64"} {
		archive := filepath.Join(release, "pulumi-v3.281.0-"+system+".tar.gz")
		require.NoError(t, exec.Command("tar", "-czf", archive, "-C", release, "pulumi").Run())
	}
	curl := needs.Program(t, "curl")
	// This fake curl serves only file:// URLs, so that only the local release directory can be reached.
	p.fakeProgram("curl", `[[ $* == *file://* ]] && exec `+curl+` "$@"; exit 6`)
	p.withGo(fakeBuild)
	p.env = []string{"PULUMI_RELEASES=file://" + release}
	output, err := p.install()
	require.Error(t, err, "the archives do not match the pinned checksums")
	assert.Contains(t, output, "The download was not run")
	assert.NoFileExists(t, p.file(".warren/tools/pulumi"))

	// Pin the checksums of the local archives, so that the second attempt accepts them.
	pinned, err := runShell(t, release, "sha256sum *.tar.gz")
	require.NoError(t, err, pinned)
	p.write("internal/project/pulumi.sha256", pinned)
	output, err = p.install()
	require.NoError(t, err, output)
	assert.Contains(t, output, "Pulumi v3.281.0: downloaded")
	assert.Contains(t, p.read(".warren/tools/pulumi"), "v3.281.0")
	assert.FileExists(t, p.file(".warren/tools/pulumi-language-go"))
	assert.NotContains(t, p.calls(), "cmd/pulumi", "a downloaded tool must not be built")
}

// withPluginServer makes tools/install find the real Pulumi, which downloads plugins from handler. Pulumi's
// home is the project's directory "home".
func (p *project) withPluginServer(handler http.HandlerFunc) {
	server := httptest.NewServer(handler)
	p.t.Cleanup(server.Close)
	p.fakeProgram("pulumi", `exec '`+pulumienv.CLI(p.t)+`' "$@"`)
	p.fakeProgram("pulumi-language-go", "")
	p.withGo(fakeBuild)
	p.env = []string{
		"PULUMI_HOME=" + p.file("home"), "PULUMI_PLUGIN_DOWNLOAD_URL_OVERRIDES=^.*$=" + server.URL,
		"PULUMI_SKIP_UPDATE_CHECK=true",
	}
}

const (
	officialPlugin   = "home/plugins/resource-docker-v4.11.2/pulumi-resource-docker"
	substitutePlugin = ".warren/tools/pulumi-resource-docker"
)

func TestInstallLetsPulumiDownloadThePlugin(t *testing.T) {
	p := newProject(t)
	p.write("release/pulumi-resource-docker", "official")
	output, err := runShell(t, p.file("release"), "tar -czf plugin.tar.gz pulumi-resource-docker")
	require.NoError(t, err, output)
	p.withPluginServer(func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, p.file("release/plugin.tar.gz"))
	})
	output, err = p.install()
	require.NoError(t, err, output)
	assert.Equal(t, "official", p.read(officialPlugin))

	// A plugin that has been downloaded is also used without a connection.
	p.withPluginServer(http.NotFound)
	output, err = p.install()
	require.NoError(t, err, output)
	assert.NoFileExists(t, p.file(substitutePlugin))
	assert.NotContains(t, p.calls(), "go build")
}

func TestInstallAnnouncesTheSubstituteAndKeepsItInTheProject(t *testing.T) {
	p := newProject(t)
	p.withPluginServer(http.NotFound)
	output, err := p.install()
	require.NoError(t, err, output)
	assert.Regexp(t, "cannot download its Docker plugin.*404", output)
	assert.FileExists(t, p.file(substitutePlugin))
	assert.NoFileExists(t, p.file(officialPlugin))

	output, err = p.install()
	require.NoError(t, err, output)
	assert.Contains(t, output, "Using a substitute")
	assert.NotContains(t, output, "building")
}

func TestInstallBuildsOnce(t *testing.T) {
	p := newProject(t)
	p.withoutDownloads()
	p.withGo(fakeBuild)
	output, err := p.install("lint")
	require.NoError(t, err, output)
	assert.Contains(t, p.calls(), "go build")

	require.NoError(t, os.Remove(p.file("calls")))
	output, err = p.install("lint")
	require.NoError(t, err, output)
	assert.Empty(t, output)
	assert.NotContains(t, p.calls(), "go build", "an unchanged tool must not be rebuilt")

	p.write("tools/golangci-lint/go.mod", p.read("tools/golangci-lint/go.mod")+"// changed\n")
	output, err = p.install("lint")
	require.NoError(t, err, output)
	assert.Contains(t, p.calls(), "go build", "a change to go.mod must trigger a rebuild")
}

func TestInstallExplainsAFailedBuild(t *testing.T) {
	for name, test := range map[string]struct{ goOutput, explanation string }{
		"old Go": {"go: go.mod requires go >= 1.27 (running go 1.20; GOTOOLCHAIN=local)",
			"go1.20 is too old: install Go 1.27"},
		"no network": {"dial tcp: lookup proxy.example: no such host",
			"cannot be downloaded through GOPROXY=https://proxy.example"},
		"no space":      {"write /tmp/x: no space left on device", "the disk is full"},
		"no memory":     {"compile: signal: killed", "memory ran out"},
		"unknown error": {"main.go:1: syntax error", "main.go:1: syntax error"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t)
			p.withoutDownloads()
			p.withGo("echo '" + test.goOutput + "' >&2; exit 1")
			output, err := p.install("lint")
			require.Error(t, err)
			assert.Contains(t, output, test.explanation)
			assert.Contains(t, output, test.goOutput, "the message must include Go's output")
			assert.NoFileExists(t, p.file(".warren/tools/golangci-lint"))
		})
	}
}

func TestInstallNeedsGo(t *testing.T) {
	p := newProject(t)
	p.withoutDownloads()
	output, err := p.install()
	require.Error(t, err)
	assert.Contains(t, output, "Go is not on PATH: install Go 1.27")
}

func TestInstallNeedsSpace(t *testing.T) {
	p := newProject(t)
	p.withoutDownloads()
	p.withGo(fakeBuild)
	// The fourth column is the free space in KiB, here 1 GiB.
	p.fakeProgram("df", "echo; echo x x x 1048576")
	output, err := p.install()
	require.Error(t, err)
	assert.Contains(t, output, "1 GiB free")
	assert.NotContains(t, p.calls(), "go build")
}

func TestInterruptedInstallStopsItsBuild(t *testing.T) {
	p := newProject(t)
	p.withoutDownloads()
	// The fake go command succeeds for `go list`. For a build, it writes its process ID to the file
	// "building", and then hangs.
	p.withGo(`[ "$1" = list ] || { echo $$ >'` + p.file("building") + `'; exec sleep 600; }`)
	command := exec.Command(p.file("tools/install"), "lint")
	command.Env = []string{"PATH=" + p.fakes + ":" + p.tools}
	require.NoError(t, command.Start())

	var pid int
	require.Eventually(t, func() bool {
		content, _ := os.ReadFile(p.file("building"))
		_, err := fmt.Sscan(string(content), &pid)
		return err == nil
	}, time.Minute, 10*time.Millisecond, "the build must start")
	require.NoError(t, command.Process.Signal(syscall.SIGTERM))
	require.Error(t, command.Wait())
	// 143 is 128 plus the number of SIGTERM.
	assert.Equal(t, 143, command.ProcessState.ExitCode())
	// Signal 0 only checks whether the process exists.
	assert.Eventually(t, func() bool {
		return syscall.Kill(pid, 0) != nil
	}, time.Minute, 10*time.Millisecond, "the build must end")
	assert.NoFileExists(t, p.file(".warren/tools/golangci-lint"))
}
