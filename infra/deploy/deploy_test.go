package deploy

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/pulumistate"
	"warren/internal/wait"
	"warren/test/fakeproject"
)

// testProject is a temporary project whose stacks the tests can open.
type testProject struct {
	*fakeproject.Project
	t *testing.T
}

func newProject(t *testing.T, state string) *testProject {
	t.Helper()
	return &testProject{fakeproject.New(t, state), t}
}

// outputBuffer collects standard output and standard error, which are written concurrently.
type outputBuffer struct {
	mu     sync.Mutex
	buffer bytes.Buffer
}

func (b *outputBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.Write(p)
}

func (b *outputBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.String()
}

// open opens a stack, and returns it with a buffer that collects its output.
func (p *testProject) open(name string) (*Stack, *outputBuffer) {
	p.t.Helper()
	return p.openWith(name, Options{})
}

func (p *testProject) openWith(name string, opts Options) (*Stack, *outputBuffer) {
	p.t.Helper()
	var output outputBuffer
	opts.Stdout = &output
	opts.Stderr = &output
	s, err := Open(p.t.Context(), p.Dir, name, opts)
	require.NoError(p.t, err)
	return s, &output
}

// state exports the state of a stack.
func (p *testProject) state(s *Stack) pulumistate.State {
	p.t.Helper()
	require.NoError(p.t, s.CopyFiles())
	st, err := s.ExportState(p.t.Context())
	require.NoError(p.t, err)
	return st
}

// waitForFile waits until a fake program has created a file.
func (p *testProject) waitForFile(name string) {
	p.t.Helper()
	require.NoError(p.t, wait.Within(p.t.Context(), time.Minute, 10*time.Millisecond, "the file "+name,
		func(context.Context) error {
			_, err := os.Stat(p.File(name))
			return err
		}))
}

// up deploys the stack dev. It returns the output followed by the error text, and the error itself.
func (p *testProject) up(opts Options) (string, error) {
	p.t.Helper()
	s, output := p.openWith("dev", opts)
	err := s.Up(p.t.Context())
	return fmt.Sprint(output, err), err
}

const emptyState = `{"version": 3, "deployment": {"resources": []}}`

func TestPulumiIsNeeded(t *testing.T) {
	p := newProject(t, emptyState)
	t.Setenv("PATH", t.TempDir())
	s, _ := p.open("dev")
	assert.ErrorContains(t, s.Preview(t.Context()), "there is no pulumi on PATH")
}

func TestPreviewChangesNothing(t *testing.T) {
	p := newProject(t, interruptedState)
	p.Write(fakeproject.DevLockFile, `{"pid": 1, "hostname": "elsewhere"}`)
	s, output := p.openWith("dev", Options{Config: []string{"nodes=5"}})
	require.NoError(t, s.Preview(t.Context()), output)
	assert.Regexp(t, `^pulumi stack export --stack dev\npulumi preview --stack dev .* --config warren:nodes=5 --suppress-outputs\n$`,
		p.Calls())
}

func TestLostAndUpgradeArePassedToTheProgram(t *testing.T) {
	p := newProject(t, emptyState)
	p.FakePulumi(`[[ $* != "up "* ]] || echo "lost=$WARREN_LOST upgrade=$WARREN_UPGRADE."`)
	for opts, want := range map[*Options]string{
		{}: "lost= upgrade=.", {Lost: true}: "lost=1 upgrade=.", {Upgrade: true}: "lost= upgrade=1.",
	} {
		output, err := p.up(*opts)
		require.NoError(t, err)
		assert.Contains(t, output, want)
	}
}

func TestUpFailsAfterPulumiIfTheClusterIsNotWhole(t *testing.T) {
	p := newProject(t, emptyState)
	p.FakePulumi(`[[ $* != "up "* ]] || echo "not whole" >"$WARREN_DAMAGE_FILE"`)
	_, err := p.up(Options{})
	assert.ErrorContains(t, err, "not whole")
}

func TestInitNeedsTheStacksFile(t *testing.T) {
	p := newProject(t, emptyState)
	s, _ := p.open("prod")
	require.EqualError(t, s.Init(t.Context()),
		"there is no Pulumi.prod.yaml: choose one of dev, staging, or run `warren init prod`")
	assert.Empty(t, p.Calls())
}

func TestInitSelectsAStackThatExists(t *testing.T) {
	p := newProject(t, emptyState)
	s, _ := p.open("dev")
	require.NoError(t, s.Init(t.Context()))
	assert.Contains(t, p.Calls(), "pulumi stack select --stack dev\n")
	assert.NotContains(t, p.Calls(), "stack init")
}

func TestInitCreatesAStackAndKeepsTheCheckoutClean(t *testing.T) {
	p := newProject(t, emptyState)
	s, _ := p.open("staging")
	require.NoError(t, s.Init(t.Context()))
	assert.FileExists(t, p.File("backend/stacks/staging"))
	assert.Equal(t, "config: {}\n", p.Read("Pulumi.staging.yaml"))
	assert.Contains(t, p.Read(".warren/stacks/staging/Pulumi.staging.yaml"), "encryptionsalt")
}

func TestInitDoesNotMistakeAFailureForAMissingStack(t *testing.T) {
	p := newProject(t, emptyState)
	p.FakePulumi(`[[ $* != "stack select"* ]] || { echo "error: no credentials" >&2; exit 255; }`)
	s, _ := p.open("dev")
	require.ErrorContains(t, s.Init(t.Context()), "no credentials")
	assert.NotContains(t, p.Calls(), "stack init")
}

func TestTheFallbackStackIsNotCreatedBesideAnother(t *testing.T) {
	up := func(stacks string, opts Options) (calls string, err error) {
		p := newProject(t, emptyState)
		require.NoError(t, os.Remove(p.File("backend/stacks/dev")))
		p.FakePulumi(`[[ $* != "stack ls"* ]] || { echo '` + stacks + `'; exit; }`)
		_, err = p.up(opts)
		return p.Calls(), err
	}
	calls, err := up(`[{"name": "prod"}]`, Options{IsFallback: true})
	require.ErrorContains(t, err, "Add `--stack prod`, or `--stack dev` to create dev")
	assert.NotContains(t, calls, "stack init")

	calls, err = up(`[{"name": "prod"}]`, Options{})
	require.NoError(t, err)
	assert.Contains(t, calls, "stack init dev")

	calls, err = up(`[]`, Options{IsFallback: true})
	require.NoError(t, err)
	assert.Contains(t, calls, "stack init dev")
	assert.NotContains(t, calls, "pulumi preview", "an unprotected stack is deployed without a preview")
}

func TestUpGivesPulumiACopyOfTheStacksFile(t *testing.T) {
	p := newProject(t, emptyState)
	p.FakePulumi(`[[ $* != "up "* ]] || { echo "in $PWD"; exit 3; }`)
	output, err := p.up(Options{PulumiFlags: []string{"--diff"}})
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit, output)
	assert.Equal(t, 3, exit.ExitCode(), "Pulumi's exit status is passed on")
	assert.Contains(t, output, "in "+p.Dir)
	copied := p.File(".warren/stacks/dev/Pulumi.dev.yaml")
	assert.Contains(t, p.Calls(),
		"pulumi up --stack dev --config-file "+copied+" --diff --yes --skip-preview --suppress-outputs\n")
	assert.FileExists(t, copied)
	assert.NotContains(t, p.Calls(), "refresh", "a refresh is only needed after a killed run")
}

func TestUpDoesNotStartOnAStackThatIsLocked(t *testing.T) {
	p := newProject(t, emptyState)
	p.Write(fakeproject.DevLockFile, `{"pid": 1, "hostname": "elsewhere"}`)
	output, err := p.up(Options{})
	require.Error(t, err)
	assert.Contains(t, output, "stack dev is locked by pid 1 on elsewhere")
	assert.NotContains(t, p.Calls(), "pulumi up")
}

func TestUpRefreshesAfterAKilledRun(t *testing.T) {
	p := newProject(t, `{"version": 3, "deployment": {"pending_operations": [
		{"type": "updating", "resource": {"type": "docker:index/container:Container", "inputs": {"name": "x"}}}]}}`)
	output, err := p.up(Options{})
	require.NoError(t, err, output)
	// The path of the config file contains the directory "a project", which `\S+ project` matches.
	assert.Regexp(t,
		`pulumi refresh --yes --skip-preview --clear-pending-creates .*--config-file \S+ project/\.warren/`,
		p.Calls())
	assert.Regexp(t, `(?s)pulumi refresh .*pulumi up `, p.Calls())
}

func TestUpStopsAtAStateItCannotRead(t *testing.T) {
	p := newProject(t, "nonsense")
	output, err := p.up(Options{})
	require.Error(t, err)
	assert.Contains(t, output, "the state of stack dev cannot be read")
	assert.NotContains(t, p.Calls(), "pulumi up")
}

// The terminal sends Ctrl-C to all of its foreground processes, including Pulumi. Forwarding SIGINT would
// therefore deliver it to Pulumi twice.
func TestUpForwardsOnlySIGTERM(t *testing.T) {
	p := newProject(t, emptyState)
	p.FakePulumi(`if [[ $* == "up "* ]]; then
	trap 'echo interrupted >>"$project/signals"' INT
	trap 'echo terminated >>"$project/signals"; exit 5' TERM
	touch "$project/ready"
	while :; do sleep 0.05; done
fi`)
	s, _ := p.open("dev")
	result := make(chan error, 1)
	go func() { result <- s.Up(context.WithoutCancel(t.Context())) }()
	p.waitForFile("ready")
	self, err := os.FindProcess(os.Getpid())
	require.NoError(t, err)
	require.NoError(t, self.Signal(os.Interrupt))
	require.NoError(t, self.Signal(syscall.SIGTERM))
	var exit *exec.ExitError
	require.ErrorAs(t, <-result, &exit)
	assert.Equal(t, "terminated\n", p.Read("signals"))
}

func TestAnInterruptedDeploymentSaysHowToResume(t *testing.T) {
	p := newProject(t, emptyState)
	p.FakePulumi(`if [[ $* == "up "* ]]; then
	touch "$project/ready"
	until [ -e "$project/interrupted" ]; do sleep 0.05; done
fi`)
	s, _ := p.open("dev")
	ctx, interrupt := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- s.Up(ctx) }()
	p.waitForFile("ready")
	interrupt()
	p.Write("interrupted", "")
	require.ErrorContains(t, <-result, "`pulumi up` of stack dev may be incomplete: run the same command again")
}
