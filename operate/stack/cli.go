package stack

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// cli is a Pulumi command and the environment to run it in.
type cli struct {
	path string
	env  []string
}

// findCLI returns the Pulumi command for a stack: the one on PATH, else the project's own toolchain.
//
// `make up` keeps state and passphrase in keptIn unless the environment says otherwise. So that a plain
// shell finds the same stack, the same defaults are applied here when the toolchain is ours or our state
// holds the stack; otherwise the user's environment is left as it is.
func findCLI(ctx context.Context, project, stack string) (cli, error) {
	home := filepath.Join(project, ".warren")
	path, err := exec.LookPath("pulumi")
	own := err != nil
	if own {
		path, err = exec.LookPath(filepath.Join(home, "tools", "pulumi"))
		if err != nil {
			return cli{}, fmt.Errorf("%w: neither on PATH nor in %s; `make tools` installs one", ErrNoPulumi,
				filepath.Join(home, "tools"))
		}
	}
	env := os.Environ()
	kept := keptIn(ctx, project)
	if !own && !holds(kept, stack) {
		return cli{path: path, env: env}, nil
	}
	env = withDefault(env, "PULUMI_BACKEND_URL", "file://"+filepath.Join(kept, "state"))
	if os.Getenv("PULUMI_CONFIG_PASSPHRASE") == "" {
		env = withDefault(env, "PULUMI_CONFIG_PASSPHRASE_FILE", filepath.Join(kept, "passphrase"))
	}
	env = withDefault(env, "PULUMI_FALLBACK_TO_STATE_SECRETS_MANAGER", "true")
	env = withDefault(env, "PULUMI_SKIP_UPDATE_CHECK", "true")
	if own {
		env = withDefault(env, "PULUMI_HOME", filepath.Join(home, "pulumi"))
	}
	return cli{path: path, env: env}, nil
}

// keptIn is the folder of the project's own state and passphrase, as tools/env chooses it: in git's own
// folder, or in .warren until they have been moved there.
func keptIn(ctx context.Context, project string) string {
	output, err := exec.CommandContext(ctx, "git", "-C", project, "rev-parse", "--path-format=absolute",
		"--git-common-dir", "--show-prefix").Output()
	git, prefix, _ := strings.Cut(strings.TrimSpace(string(output)), "\n")
	kept := filepath.Join(git, "warren", prefix)
	if _, missing := os.Stat(kept); err != nil || missing != nil {
		return filepath.Join(project, ".warren")
	}
	return kept
}

// holds tells whether the project's own state holds the stack.
func holds(home, stack string) bool {
	matches, err := filepath.Glob(filepath.Join(home, "state", ".pulumi", "stacks", "*", stack+".json*"))
	return err == nil && len(matches) > 0
}

// withDefault sets a variable that is not set.
func withDefault(env []string, name, value string) []string {
	if os.Getenv(name) != "" {
		return env
	}
	return append(env, name+"="+value)
}
