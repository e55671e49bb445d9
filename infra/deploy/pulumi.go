package deploy

import (
	"bytes"
	"cmp"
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
)

// Pulumi's commands run as they are. Its Automation API would hide the live display, decrypt the secrets of a
// state that it exports, and kill a run ten seconds after an interrupt, when a container may still be
// starting.

// errNoStack says that Pulumi's backend has no stack of that name.
var errNoStack = errors.New("no such stack")

// unasked are the flags with which Pulumi begins at once.
var unasked = []string{"--yes", "--skip-preview"}

// chooses matches Pulumi's flags that choose a stack or its settings.
var chooses = regexp.MustCompile(`^(-[a-zA-Z]*[sCc]|--(stack|cwd|config|config-file|config-path)(=|$))`)

// checkFlags refuses flags with which Pulumi would work on something else than what was checked.
func checkFlags(flags []string) error {
	if len(flags) > 0 && !strings.HasPrefix(flags[0], "-") {
		return fmt.Errorf("%s is no flag of Pulumi's: a stack is named by --stack", flags[0])
	}
	if i := slices.IndexFunc(flags, chooses.MatchString); i >= 0 {
		return fmt.Errorf("%s can't be passed on to Pulumi: give --stack and --config before the --", flags[i])
	}
	return nil
}

// target returns the flags that give an operation the stack and the copy of its file.
func (s *Stack) target() []string {
	return []string{"--stack", s.name, "--config-file", filepath.Join(s.copies, project.StackFile(s.name))}
}

func (s *Stack) addressesFile() string { return filepath.Join(s.copies, "addresses.json") }

// Addresses returns the outputs after [Stack.Up] has succeeded, without their secrets.
func (s *Stack) Addresses() (outputs topology.Outputs, err error) {
	text, err := os.ReadFile(s.addressesFile())
	if err != nil {
		return outputs, err
	}
	err = json.Unmarshal(text, &outputs)
	return outputs, err
}

// flags returns the flags of `pulumi preview`, `up` and `destroy`.
func (s *Stack) flags() []string {
	flags := s.target()
	for _, setting := range s.opts.Config {
		flags = append(flags, "--config", setting)
	}
	return append(flags, s.opts.PulumiFlags...)
}

// operate runs `pulumi preview`, `up` or `destroy` for the user to see.
func (s *Stack) operate(ctx context.Context, verb string, flags ...string) error {
	flags = append(slices.Clip(flags), "--suppress-outputs") // they are a screenful
	command := s.command(ctx, s.root, slices.Concat([]string{verb}, s.flags(), flags))
	var said strings.Builder
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, s.opts.Stdout, io.MultiWriter(s.opts.Stderr, &said)
	err := run(command)
	if ctx.Err() != nil { // Pulumi ends an interrupted destroy as if all of it was done
		remedy := "run the same command again"
		if verb == "destroy" {
			remedy += ", or `warren up` to keep what is left"
		}
		return fmt.Errorf("%w: `pulumi %s` of stack %s may be incomplete: %s", context.Cause(ctx), verb, s.name,
			remedy)
	}
	if err != nil {
		return cmp.Or(project.PassphraseError(s.name, said.String()), fmt.Errorf("pulumi %s: %w", verb, err))
	}
	return nil
}

// pulumi runs a command in a folder and returns its output, also if it fails. The error has what it said.
func (s *Stack) pulumi(ctx context.Context, dir string, stdin io.Reader, args ...string) ([]byte, error) {
	command := s.command(ctx, dir, append([]string{"--non-interactive"}, args...))
	var stdout, stderr bytes.Buffer
	command.Stdin, command.Stdout, command.Stderr = stdin, &stdout, &stderr
	err := run(command)
	switch said := strings.TrimSpace(stderr.String()); {
	case err == nil:
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case strings.Contains(said, "no stack named"):
		err = errNoStack
	case said != "":
		err = cmp.Or(project.PassphraseError(s.name, said), fmt.Errorf("pulumi %s: %w: %s", args[0], err, said))
	}
	return stdout.Bytes(), err
}

// command returns a command of Pulumi's. A deadline of ctx kills it. That ctx is canceled does not, see run.
func (s *Stack) command(ctx context.Context, dir string, args []string) *exec.Cmd {
	command := exec.CommandContext(ctx, "pulumi", args...)
	command.Dir = dir
	command.Env = append(command.Environ(), topology.AddressesVariable+"="+s.addressesFile())
	for name, set := range map[string]bool{
		topology.LostVariable: s.opts.Lost, topology.UpgradeVariable: s.opts.Upgrade,
		topology.PruneVariable: s.opts.Prune,
	} {
		if set {
			command.Env = append(command.Env, name+"=1")
		}
	}
	command.Cancel = func() error {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return command.Process.Kill()
		}
		return os.ErrProcessDone
	}
	return command
}

// run runs a command of Pulumi's to its end. The terminal sends Ctrl-C to Pulumi itself: the first asks it to
// finish what it has begun, the second to stop at once. So an interrupt must not reach it twice, and only
// SIGTERM is passed on.
func run(command *exec.Cmd) error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	if err := command.Start(); errors.Is(err, exec.ErrNotFound) {
		return project.ErrNoPulumi
	} else if err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- command.Wait() }()
	for {
		select {
		case err := <-ended:
			return err
		case received := <-signals:
			if received == syscall.SIGTERM {
				_ = command.Process.Signal(received) // an error says that it has just ended
			}
		}
	}
}
