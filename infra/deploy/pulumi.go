package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

// This package runs the pulumi command directly. The Automation API would hide the live display, decrypt
// the secrets in an exported state, and kill a run ten seconds after an interrupt, when a container may
// still be starting.

// ErrNoStack means that the stack does not exist in Pulumi's backend.
var ErrNoStack = errors.New("no such stack")

// noPromptFlags make Pulumi start without a preview or a confirmation.
var noPromptFlags = []string{"--yes", "--skip-preview"}

// stackSelectionFlag matches the Pulumi flags that select a stack or its settings. The first alternative
// matches the short flags -s, -C and -c, even if they are combined with others, as in -ys.
var stackSelectionFlag = regexp.MustCompile(`^(-[a-zA-Z]*[sCc]|--(stack|cwd|config|config-file|config-path)(=|$))`)

// checkFlags rejects flags that would make Pulumi use a different stack or different settings from those
// that Warren has checked.
func checkFlags(flags []string) error {
	if len(flags) > 0 && !strings.HasPrefix(flags[0], "-") {
		return fmt.Errorf("%s is not a Pulumi flag: select a stack with --stack", flags[0])
	}
	if i := slices.IndexFunc(flags, stackSelectionFlag.MatchString); i >= 0 {
		return fmt.Errorf("%s cannot be passed to Pulumi: put --stack and --config before the --", flags[i])
	}
	return nil
}

// inWarrenNamespace adds Warren's namespace to the overrides that have none, such as "nodes=5". Pulumi would
// add the project's namespace, over which the same setting in the stack file takes precedence.
func inWarrenNamespace(overrides []string) (qualified []string) {
	for _, setting := range overrides {
		if key, _, _ := strings.Cut(setting, "="); !strings.Contains(key, ":") {
			setting = stackconfig.Namespace + setting
		}
		qualified = append(qualified, setting)
	}
	return qualified
}

// stackFlags returns the flags that select the stack, and the copy of Pulumi.<stack>.yaml that CopyFiles
// has put into s.workDir.
func (s *Stack) stackFlags() []string {
	return []string{"--stack", s.reference, "--config-file", filepath.Join(s.workDir, project.StackFile(s.name))}
}

// addressesFile returns the path of the file to which the Pulumi program writes the stack outputs, without
// their secrets.
func (s *Stack) addressesFile() string { return filepath.Join(s.workDir, "addresses.json") }

// Addresses returns the stack outputs without their secrets. It can be called after [Stack.Up] has
// succeeded.
func (s *Stack) Addresses() (outputs topology.Outputs, err error) {
	text, err := os.ReadFile(s.addressesFile())
	if err != nil {
		return outputs, err
	}
	err = json.Unmarshal(text, &outputs)
	return outputs, err
}

// operationFlags returns the flags for `pulumi preview` and `up`.
func (s *Stack) operationFlags() []string {
	flags := s.stackFlags()
	for _, setting := range s.opts.Config {
		flags = append(flags, "--config", setting)
	}
	return append(flags, s.opts.PulumiFlags...)
}

// runOperation runs `pulumi preview` or `up`, and shows its output to the user.
func (s *Stack) runOperation(ctx context.Context, verb string, flags ...string) error {
	return s.runOperationTo(ctx, s.opts.Stdout, s.opts.Stderr, verb, flags...)
}

// runOperationTo is like runOperation, but writes Pulumi's output to out and errOut.
func (s *Stack) runOperationTo(
	ctx context.Context, out, errOut io.Writer, verb string, flags ...string,
) error {
	flags = append(slices.Clip(flags), "--suppress-outputs") // The outputs would fill the screen.
	command := s.command(ctx, s.root, slices.Concat([]string{verb}, s.operationFlags(), flags))
	var stderr strings.Builder
	command.Stdin = os.Stdin
	command.Stdout = out
	redacted := &project.RedactingWriter{To: io.MultiWriter(errOut, &stderr), Backend: s.backend}
	command.Stderr = redacted
	err := runToCompletion(command)
	_ = redacted.Flush() // There is nowhere to report that standard error cannot be written.
	if ctx.Err() != nil {
		return fmt.Errorf("%w: `pulumi %s` of stack %s may be incomplete: run the same command again",
			context.Cause(ctx), verb, s.name)
	}
	if err != nil {
		if passphraseErr := project.PassphraseError(s.name, stderr.String()); passphraseErr != nil {
			return passphraseErr
		}
		return fmt.Errorf("pulumi %s: %w", verb, err)
	}
	return nil
}

// pulumi runs a non-interactive Pulumi command in dir. It returns the standard output even if the command
// fails. The error includes the command's standard error.
func (s *Stack) pulumi(ctx context.Context, dir string, stdin io.Reader, args ...string) ([]byte, error) {
	command := s.quietCommand(ctx, dir, args)
	var stdout bytes.Buffer
	command.Stdin = stdin
	command.Stdout = &stdout
	err := s.runQuietCommand(ctx, args[0], command)
	return stdout.Bytes(), err
}

// quietCommand returns a Pulumi command that asks no questions.
func (s *Stack) quietCommand(ctx context.Context, dir string, args []string) *exec.Cmd {
	return s.command(ctx, dir, append([]string{"--non-interactive"}, args...))
}

// runQuietCommand runs a Pulumi command, whose standard error only appears in the returned error.
func (s *Stack) runQuietCommand(ctx context.Context, verb string, command *exec.Cmd) error {
	var stderr strings.Builder
	command.Stderr = &stderr
	if err := runToCompletion(command); err != nil {
		return s.pulumiError(ctx, verb, err, strings.TrimSpace(stderr.String()))
	}
	return nil
}

// pulumiError returns the error to report for a Pulumi command that failed with err and printed stderr.
func (s *Stack) pulumiError(ctx context.Context, verb string, err error, stderr string) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case strings.Contains(stderr, "no stack named"):
		return ErrNoStack
	case stderr == "":
		return err
	}
	if passphraseErr := project.PassphraseError(s.name, stderr); passphraseErr != nil {
		return passphraseErr
	}
	return fmt.Errorf("pulumi %s: %w: %s", verb, err, project.Redact(stderr, s.backend))
}

// command returns a Pulumi command. The command is killed when the deadline of ctx expires, but not when
// ctx is canceled; see runToCompletion.
func (s *Stack) command(ctx context.Context, dir string, args []string) *exec.Cmd {
	command := exec.CommandContext(ctx, "pulumi", args...)
	command.Dir = dir
	// Pulumi stores the selected stack under the backend's URL as the user wrote it, so a relative URL is only
	// resolved where that is necessary.
	backend := s.backend
	if dir != s.root {
		backend = project.AbsoluteBackend(s.root, backend)
	}
	// Naming the backend keeps a `pulumi login` in another terminal from redirecting the remaining steps.
	command.Env = append(command.Environ(), project.BackendVariable+"="+backend,
		topology.AddressesVariable+"="+s.addressesFile(), topology.DamageVariable+"="+s.damageFile,
		topology.ChangesVariable+"="+s.changesFile())
	for name, set := range map[string]bool{
		topology.LostVariable: s.opts.Lost, topology.UpgradeVariable: s.opts.Upgrade,
		topology.PruneVariable: s.opts.Prune, topology.RestoringVariable: s.restoring,
		topology.AcceptLossVariable: s.opts.AcceptLoss, topology.ReplaceSecretsVariable: s.opts.ReplaceSecrets,
	} {
		if set {
			command.Env = append(command.Env, name+"=1")
		}
	}
	command.Cancel = func() error {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return command.Process.Kill()
		}
		// Leave the process running. This error tells os/exec not to treat the cancellation as a failure.
		return os.ErrProcessDone
	}
	return command
}

// runToCompletion runs a Pulumi command until it exits. The terminal sends Ctrl-C to Pulumi directly. The
// first interrupt makes Pulumi finish its current operations, and the second stops it immediately.
// Forwarding SIGINT would count as a second interrupt, so only SIGTERM is forwarded.
func runToCompletion(command *exec.Cmd) error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	err := command.Start()
	if errors.Is(err, exec.ErrNotFound) {
		return project.ErrNoPulumi
	}
	if err != nil {
		return err
	}

	exited := make(chan error, 1)
	go func() { exited <- command.Wait() }()
	for {
		select {
		case err := <-exited:
			return err
		case received := <-signals:
			if received == syscall.SIGTERM {
				_ = command.Process.Signal(received) // An error means that the process has just exited.
			}
		}
	}
}
