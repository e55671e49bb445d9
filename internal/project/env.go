package project

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"warren/internal/atomicfile"
	"warren/internal/engine"
)

// passphraseFileVariable is the environment variable that contains the path of Pulumi's passphrase file.
const passphraseFileVariable = "PULUMI_CONFIG_PASSPHRASE_FILE"

// ProgramVariable is the environment variable that contains the path of the warren executable. The language
// plugin in a project's directory uses it.
const ProgramVariable = "WARREN_PROGRAM"

// Home returns the directory in which an installed Warren stores the user's Pulumi state, passphrase and
// downloads.
func Home() string {
	userHome, err := os.UserHomeDir()
	if err != nil {
		// HOME is not set, as in some services. If the account has no home directory either, the path is relative
		// to the working directory.
		if account, err := user.Current(); err == nil {
			userHome = account.HomeDir
		}
	}
	return filepath.Join(userHome, ".warren")
}

// ToolsDir returns the directory that contains Warren's own copy of Pulumi. In a clone of Warren, this is
// where tools/install puts it. In a standalone project, which is one created by `warren init`, it is the
// directory to which Warren downloads Pulumi.
func ToolsDir(root string) string {
	if Read(root).IsStandalone() {
		return downloadDir()
	}
	return filepath.Join(root, ".warren", "tools")
}

// Env returns the environment variables that Pulumi needs in addition to those of this process. They select
// Warren's own toolchain, and provide a backend and a passphrase where the user has none. Pulumi keeps the
// user's home directory, which contains the login and the selected stack.
func Env(ctx context.Context, root string) map[string]string {
	env := map[string]string{
		// Pulumi takes the salt for a stack's secrets from the state, so that it never writes the salt into
		// Pulumi.<stack>.yaml.
		"PULUMI_FALLBACK_TO_STATE_SECRETS_MANAGER": "true",
		"PULUMI_SKIP_UPDATE_CHECK":                 "true",
	}
	path := os.Getenv("PATH")
	if Read(root).IsStandalone() {
		env[ProgramVariable], _ = os.Executable() // If this is empty, the plugin uses warren from PATH.
		_, err := exec.LookPath("pulumi")
		// Use the downloaded Pulumi only if there is none on PATH, or if the one on PATH is too old.
		if err != nil || exists(filepath.Join(ToolsDir(root), "pulumi")) && !hasRecentPulumi(ctx) {
			env["PATH"] = ToolsDir(root) + ":" + path
		}
	} else if !slices.Contains(filepath.SplitList(path), ToolsDir(root)) {
		env["PATH"] = ToolsDir(root) + ":" + filepath.Join(root, "bin") + ":" + path
	}
	if _, chosen := chosenBackend(root); !chosen {
		env[BackendVariable] = Backend(ctx, root)
	}
	if file := generatedPassphrase(ctx, root); file != "" {
		env[passphraseFileVariable] = file
	}
	// The user's paths must be absolute, because Pulumi also runs in other directories.
	for _, name := range []string{"PULUMI_HOME", passphraseFileVariable} {
		if value := os.Getenv(name); value != "" && !filepath.IsAbs(value) {
			workingDir, _ := os.Getwd() // Without a working directory, the path stays as it is.
			env[name] = filepath.Join(workingDir, value)
		}
	}
	return env
}

// generatedPassphrase returns the path of the passphrase that Warren generates, or "" if it does not apply.
// It lets `make up` and `warren up` work without questions for a user who has set no passphrase. Pulumi
// ignores it for a stack with another secrets provider, and rejects it for a stack with another passphrase.
func generatedPassphrase(ctx context.Context, root string) string {
	if _, set := os.LookupEnv("PULUMI_CONFIG_PASSPHRASE"); set || os.Getenv(passphraseFileVariable) != "" {
		return ""
	}
	if Read(root).HasCustomProgram() && !UsesFallbackBackend(ctx, root) {
		return "" // Warren does not create the stacks of such a project.
	}
	return filepath.Join(dataDir(ctx, root), "passphrase")
}

// Activate sets the variables of [Env] in the environment of this process, and returns the variables that
// it has set. On first use, it creates the project's state directory and passphrase.
func Activate(ctx context.Context, root string) (map[string]string, error) {
	env := Env(ctx, root)
	// Pulumi does not create the state directory. It is created here only if it is inside Warren's data
	// directory or the project, because any other path may be on a disk that is not mounted.
	stateDir, _ := BackendDir(AbsoluteBackend(root, Backend(ctx, root)))
	if strings.HasPrefix(stateDir+"/", dataDir(ctx, root)+"/") || strings.HasPrefix(stateDir, root+"/") {
		if err := os.MkdirAll(stateDir, 0o700); err != nil {
			return nil, err
		}
	}
	if file := generatedPassphrase(ctx, root); file != "" && !exists(file) {
		if err := createPassphrase(file); err != nil {
			return nil, fmt.Errorf("creating the passphrase for the stacks' secrets: %w", err)
		}
	}
	if host := dockerContextAddress(ctx); host != "" {
		env["DOCKER_HOST"] = host
	}
	for name, value := range env {
		if err := os.Setenv(name, value); err != nil {
			return nil, err
		}
	}
	return env, nil
}

// dataDir returns the directory for Warren's own Pulumi state and passphrase. It is chosen so that `git
// clean` does not delete them. For a standalone project, it is [Home]. For a clone, it is inside the .git
// directory. The exception is a copy of Warren's source that is not a git repository, or that was deployed
// before it became one. Such a copy uses its .warren directory.
func dataDir(ctx context.Context, root string) string {
	if Read(root).IsStandalone() {
		return Home()
	}
	output, err := exec.CommandContext(ctx, "git", "-C", root, "rev-parse", "--path-format=absolute",
		"--git-common-dir", "--show-prefix").Output()
	gitDir, prefix, _ := strings.Cut(strings.TrimSpace(string(output)), "\n")
	inGit := filepath.Join(gitDir, "warren", prefix)
	inProject := filepath.Join(root, ".warren")
	if err != nil || exists(filepath.Join(inProject, "state")) && !exists(filepath.Join(inGit, "state")) {
		return inProject
	}
	return inGit
}

// ErrPassphrase means that the passphrase does not decrypt a stack's secrets.
var ErrPassphrase = errors.New("incorrect passphrase")

// PassphraseError returns an error with advice if Pulumi's output reports that a stack's passphrase is
// wrong or missing. Otherwise it returns nil.
func PassphraseError(stack, output string) error {
	const remedy = "set " + passphraseFileVariable + " or PULUMI_CONFIG_PASSPHRASE to the value that the " +
		"stack was deployed with"
	const source = "Get it from whoever deployed the stack, and " + remedy + ". If Warren generated it, it is " +
		"in ~/.warren/passphrase on their machine, or for a clone in .git/warren/passphrase"
	_, fileProblem, isUnreadable := strings.Cut(output, "unable to read "+passphraseFileVariable+": ")
	switch {
	case isUnreadable:
		fileProblem, _, _ = strings.Cut(fileProblem, "\n")
		return fmt.Errorf("stack %q needs its passphrase, which this machine does not have (%s). %s", stack,
			fileProblem, source)
	case strings.Contains(output, "passphrase must be set"):
		// This is not ErrPassphrase, which a restore takes to mean that the passphrase is lost.
		return fmt.Errorf("stack %q needs a passphrase: %s. For a new stack, choose a passphrase and keep it",
			stack, remedy)
	case strings.Contains(output, "incorrect passphrase"):
		return fmt.Errorf("stack %q: %w: the stack is encrypted with another one than this machine has. %s. "+
			"If that is this machine, unset both variables. If %s has the encryptionsalt of an earlier stack and "+
			"no secrets, remove that line", stack, ErrPassphrase, source, StackFile(stack))
	}
	return nil
}

// createPassphrase writes a random passphrase to a file. It never replaces a passphrase that a concurrent
// run has just created.
func createPassphrase(file string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	if err := atomicfile.WriteNew(file, []byte(rand.Text()+rand.Text()), 0o600); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// dockerContextAddress returns the address of the engine that was selected with `docker context use`, which
// Pulumi ignores. It returns an empty string if the environment selects an engine, or if the default
// context is in use.
func dockerContextAddress(ctx context.Context) string {
	if os.Getenv("DOCKER_CONTEXT") != "" {
		return ""
	}
	name, address := engine.CurrentContext(ctx)
	if name == "default" {
		return ""
	}
	return address
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
