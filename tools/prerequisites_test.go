package tools_test

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
)

// newMakeProject creates a project with the real Makefile, on a machine that has only what `make up` needs.
// The programs and scripts that do the actual work are fakes.
func newMakeProject(t *testing.T) *project {
	t.Helper()
	p := newProject(t)
	for _, file := range []string{
		"Makefile", "clients/go.mod", "tools/prerequisites", "tools/sudo-shell", "tools/test",
	} {
		p.copy(file)
	}
	p.write("Pulumi.dev.yaml", "config:\n  warren:image: warren/rabbitmq\n")
	for _, name := range []string{"make", "find", "chown", "tee"} {
		p.fakeProgram(name, `exec '`+needs.Program(t, name)+`' "$@"`)
	}
	for _, name := range []string{"go", "gofmt", "git", "docker"} {
		p.fakeProgram(name, "")
	}
	for _, name := range []string{
		"images/build", "tools/install", "tools/cluster-tests", "bin/warren", ".warren/tools/golangci-lint",
	} {
		p.write(name, "#!/bin/sh\necho \""+name+" $*\" >>'"+p.file("calls")+"'\n")
	}
	p.write("tools/cluster-tests", p.read("tools/cluster-tests")+"echo details; echo 'ok journey: deploy'\n")
	return p
}

// run runs a command line in the project, with only the project's programs on PATH.
func (p *project) run(command string) (string, error) {
	p.t.Helper()
	return runShell(p.t, p.dir, "PATH='"+p.fakes+":"+p.tools+"'; "+command)
}

func TestMakeTestNeedsOnlyWhatMakeUpNeeds(t *testing.T) {
	p := newMakeProject(t)
	output, err := p.run("make help up test")
	require.NoError(t, err, output)
	assert.Regexp(t, `(?s)go -C . test .*golangci-lint run .*cluster-tests ./test/journey`, p.calls())
	assert.Regexp(t, `(?s)journey: deploy.*Summary.*All tests have passed`, output)
	assert.NotContains(t, output, "details")
}

func TestTheFullUnitTestsReplaceTheShortOnes(t *testing.T) {
	p := newMakeProject(t)
	p.write("tools/prerequisites", "#!/bin/sh\n")
	output, err := p.run("make test FULL=1")
	require.NoError(t, err, output)
	assert.Contains(t, p.calls(), "go test -vet=off ./...")
	assert.NotContains(t, p.calls(), "-short")
}

func TestAFailedJourneyShowsItsDetails(t *testing.T) {
	p := newMakeProject(t)
	p.write("tools/cluster-tests", p.read("tools/cluster-tests")+"exit 1\n")
	output, err := p.run("make test")
	require.Error(t, err)
	assert.Regexp(t, `(?s)details.*FAILED +Journey`, output)
}

func TestMakeTestWithoutDockerRunsEverythingElse(t *testing.T) {
	p := newMakeProject(t)
	p.fakeProgram("docker", "exit 1")
	output, err := p.run("make test")
	require.Error(t, err)
	assert.Regexp(t, `(?s)go -C . test .*golangci-lint run `, p.calls())
	assert.NotContains(t, p.calls(), "./test/journey")
	assert.NotContains(t, output, "FAILED")
	assert.Contains(t, output, "The journey on a real cluster did not run, because no Docker engine answers")
}

func TestTheLinterIsRebuiltForANewerGo(t *testing.T) {
	p := newProject(t)
	builds := func(goVersion string) int {
		p.fakeProgram("go", `case "$1 $2" in
			"env GOVERSION") echo `+goVersion+` ;;
			env*) echo . ;;
			build*) while [ "$1" != -o ]; do shift; done; touch "$2"; chmod +x "$2" ;;
			esac`)
		p.fakeProgram("df", "echo; echo disk 0 0 99999999")
		output, err := p.install("lint")
		require.NoError(t, err, output)
		return strings.Count(p.calls(), "go build")
	}
	assert.Equal(t, []int{1, 1, 2}, []int{builds("go1.26.1"), builds("go1.26.1"), builds("go1.27.0")})
}

func TestAFailedUnitTestDoesNotHideTheJourney(t *testing.T) {
	p := newMakeProject(t)
	p.fakeProgram("go", `[[ $* != *" test "* ]]`)
	_, err := p.run("make test")
	require.Error(t, err)
	assert.Contains(t, p.calls(), "./test/journey")
}

func TestAllMissingPrerequisitesAreReportedFirst(t *testing.T) {
	for targets, more := range map[string][]string{
		"up": nil, "down": nil, "verify": nil, "journey": nil, "test-faults": {"docker-registry is not installed"},
		"unit-strict test-integration": {
			"shellcheck is not installed", "chromium is not", "docker-registry is not",
		},
	} {
		p := newMakeProject(t)
		p.fakeProgram("go", "echo 'go.mod requires go >= 1.26' >&2; exit 1")
		p.fakeProgram("docker", "echo 'connect: permission denied' >&2; exit 1")
		output, err := p.run("make --keep-going " + targets)
		require.Error(t, err, targets)
		for _, want := range append(more, "install Go", "join the group docker") {
			assert.Equal(t, 1, strings.Count(output, want), "%q in:\n%s", want, output)
		}
		assert.NotRegexp(t, "go build|go test|tools/install|images/build", p.calls(), targets)
	}
}

func TestDockerIsOnlyRequiredWhereItIsUsed(t *testing.T) {
	p := newMakeProject(t)
	p.fakeProgram("docker", "exit 1")
	p.write("Pulumi.prod.yaml", "config:\n  warren:hosts: [{name: h1}]\n")
	output, err := p.run("make unit lint up STACK=acme/warren/prod")
	require.NoError(t, err, output)
	output, err = p.run("make up")
	require.NoError(t, err, "prod may be the selected stack: %s", output)
	output, err = p.run("make up STACK=dev")
	require.Error(t, err)
	assert.Contains(t, output, "no Docker engine answers")
}

// Only an attempt to pull an image shows whether it has to be built, and therefore whether root is needed.
func TestImagesAreObtainedBeforeAnythingIsCompiled(t *testing.T) {
	for _, target := range []string{"up", "images", "journey"} {
		p := newMakeProject(t)
		p.fakeProgram("docker", `[ "$1" != image ]`)
		p.write("images/build", "#!/bin/sh\necho \"$1 requires root\"; exit 1\n")
		output, err := p.run("make " + target)
		require.Error(t, err, target)
		assert.Regexp(t, `rabbitmq\S* requires root`, output)
		assert.NotRegexp(t, "go build|go test|tools/install", p.calls(), target)
	}
}

func TestSudoMakeLeavesNoFilesOfRoot(t *testing.T) {
	needs.Root(t)
	const user, sudo = 1234, "SUDO_UID=1234 SUDO_GID=1234 "
	owner := func(path string) int {
		info, err := os.Stat(path)
		require.NoError(t, err)
		return int(info.Sys().(*syscall.Stat_t).Uid)
	}
	p := newMakeProject(t)
	p.write("tools/install", "#!/bin/sh\ntouch .warren/new; exit 1\n")
	require.NoError(t, os.Symlink(t.TempDir(), p.file("outside")))

	_, err := p.run(sudo + "make tools")
	require.Error(t, err)
	assert.Zero(t, owner(p.file(".warren/new")), "root's own clone must not be given away")

	require.NoError(t, os.Chown(p.dir, user, user))
	require.NoError(t, os.Remove(p.file(".warren/new")))
	_, err = p.run(sudo + "make tools")
	require.Error(t, err)
	assert.Equal(t, user, owner(p.file(".warren/new")))
	assert.Zero(t, owner(p.file("outside")), "links must not be followed")

	output, err := p.run(sudo + "HOME=$PWD make tools")
	require.Error(t, err)
	assert.Contains(t, output, "sudo has kept HOME")
}

func TestCIRunsBothTargetsAndStopsOnlyItsOwnEngine(t *testing.T) {
	p := newProject(t)
	p.copy(".ci/run")
	p.write(".ci/install", "#!/bin/sh\n")
	p.write("tools/prerequisites", "#!/bin/sh\n")
	p.fakeProgram("setsid", `exec "$@"`)
	p.fakeProgram("dockerd", "trap 'rm running; exit' TERM; touch running; while sleep 0.1; do :; done")
	p.fakeProgram("docker", "[ -e running ]")
	p.fakeProgram("make", `[ "$1" != test ]`)
	output, err := p.run(".ci/run")
	require.Error(t, err, output)
	assert.Contains(t, p.calls(), "make test FULL=1\nmake test-integration FULL=1\n")
	assert.NoFileExists(t, p.file("running"))

	p.write("running", "")
	p.fakeProgram("make", "")
	output, err = p.run(".ci/run")
	require.NoError(t, err, output)
	assert.FileExists(t, p.file("running"))
}
