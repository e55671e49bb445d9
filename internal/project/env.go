package project

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"warren/internal/engine"
)

const passphraseFile = "PULUMI_CONFIG_PASSPHRASE_FILE"

// ProgramVariable names the file of the command warren, for the language plugin in a project's folder.
const ProgramVariable = "WARREN_PROGRAM"

// Home returns the folder of what an installed Warren keeps for its user: states, passphrase and downloads.
func Home() string {
	user, _ := os.UserHomeDir() // without one, it is in the working directory
	return filepath.Join(user, ".warren")
}

// Tools returns the folder of Warren's own Pulumi: that of tools/install in a clone, else the download.
func Tools(root string) string {
	if Read(root).Installed() {
		return downloadFolder()
	}
	return filepath.Join(root, ".warren", "tools")
}

// Backend returns where the state of a project's stacks is, in the environment of [Activate]. It is empty if
// that is where Pulumi is logged in.
func Backend(root string) string {
	return cmp.Or(os.Getenv("PULUMI_BACKEND_URL"), Read(root).Backend.URL)
}

// BackendFolder returns the folder of a backend that keeps state in files.
func BackendFolder(backend string) (folder string, ok bool) {
	address, err := url.Parse(backend)
	if err != nil || address.Scheme != "file" {
		return "", false
	}
	folder = filepath.FromSlash(address.Host + address.Path) // file://~ and file://./state have a host
	if rest, ok := strings.CutPrefix(folder, "~"); ok {
		user, err := os.UserHomeDir()
		return user + rest, err == nil
	}
	return folder, true
}

// Env returns what Pulumi needs beyond the environment of this process, by the names of the variables:
// Warren's own toolchain, and its own state and passphrase unless others are named. It creates nothing.
func Env(ctx context.Context, root string) map[string]string {
	env := map[string]string{
		// The salt of a stack's secrets is taken from its state, so that Pulumi never writes it into
		// Pulumi.<stack>.yaml.
		"PULUMI_FALLBACK_TO_STATE_SECRETS_MANAGER": "true",
		"PULUMI_SKIP_UPDATE_CHECK":                 "true",
	}
	path, data := os.Getenv("PATH"), dataFolder(ctx, root)
	if Read(root).Installed() {
		env[ProgramVariable], _ = os.Executable() // if it is empty, the one on PATH is taken
		_, err := exec.LookPath("pulumi")
		// Warren downloads Pulumi only if none is on PATH, or that one is too old.
		if err != nil || exists(filepath.Join(Tools(root), "pulumi")) && !hasRecentPulumi(ctx) {
			env["PATH"] = Tools(root) + ":" + path
		}
	} else {
		if !slices.Contains(filepath.SplitList(path), Tools(root)) {
			env["PATH"] = Tools(root) + ":" + filepath.Join(root, "bin") + ":" + path
		}
		// Our own Pulumi, or our own build of its Docker plugin, keeps its plugins in the project.
		plugins := filepath.Join(root, ".warren", "pulumi")
		if exists(filepath.Join(Tools(root), "pulumi")) || exists(filepath.Join(plugins, "plugins")) {
			env["PULUMI_HOME"] = plugins
		}
		if Backend(root) == "" {
			env["PULUMI_BACKEND_URL"] = "file://" + filepath.Join(data, "state")
		}
	}
	if folder, isFile := BackendFolder(Backend(root)); isFile && !filepath.IsAbs(folder) {
		env["PULUMI_BACKEND_URL"] = "file://" + filepath.Join(root, folder) // Pulumi is run in other folders too
	}
	if _, set := os.LookupEnv("PULUMI_CONFIG_PASSPHRASE"); !set && os.Getenv(passphraseFile) == "" {
		env[passphraseFile] = filepath.Join(data, "passphrase")
	}
	return env
}

// Activate puts [Env] into the environment of this process, and returns what it has set. The first time, it
// creates the project's state and passphrase.
func Activate(ctx context.Context, root string) (map[string]string, error) {
	env := Env(ctx, root)
	data := dataFolder(ctx, root)
	// Pulumi makes no folder for a state. One in Warren's folder or the project's is made here. Another may be
	// on a disk that is missing.
	state, _ := BackendFolder(cmp.Or(env["PULUMI_BACKEND_URL"], Backend(root)))
	if !strings.HasPrefix(state, data) && !strings.HasPrefix(state, root) {
		state = data
	}
	if err := os.MkdirAll(state, 0o700); err != nil {
		return nil, err
	}
	if file, own := env[passphraseFile]; own && !exists(file) {
		if err := createPassphrase(file); err != nil {
			return nil, fmt.Errorf("create the passphrase for the stacks' secrets: %w", err)
		}
	}
	if host := contextHost(ctx); host != "" {
		env["DOCKER_HOST"] = host
	}
	for name, value := range env {
		if err := os.Setenv(name, value); err != nil {
			return nil, err
		}
	}
	return env, nil
}

// Manages reports whether a stack is one that Warren deploys in the environment of [Env], and not one of
// somebody's own Pulumi program.
func Manages(ctx context.Context, root, stack string) bool {
	if Read(root).Installed() {
		return true
	}
	stacks := filepath.Join(dataFolder(ctx, root), "state", ".pulumi", "stacks")
	matches, err := filepath.Glob(filepath.Join(stacks, "*", stack+".json*"))
	return err == nil && len(matches) > 0
}

// dataFolder returns the folder of Warren's own state and passphrase, where `git clean` does not delete them.
// Those of a clone are in git's own folder, or in .warren if it was deployed before it was in git.
func dataFolder(ctx context.Context, root string) string {
	if Read(root).Installed() {
		return Home()
	}
	output, err := exec.CommandContext(ctx, "git", "-C", root, "rev-parse", "--path-format=absolute",
		"--git-common-dir", "--show-prefix").Output()
	git, prefix, _ := strings.Cut(strings.TrimSpace(string(output)), "\n")
	inGit, own := filepath.Join(git, "warren", prefix), filepath.Join(root, ".warren")
	if err != nil || exists(filepath.Join(own, "state")) && !exists(filepath.Join(inGit, "state")) {
		return own
	}
	return inGit
}

// PassphraseError says what to do if what Pulumi has said of a stack is about its passphrase, and is nil
// otherwise.
func PassphraseError(stack, said string) error {
	if !strings.Contains(said, "incorrect passphrase") && !strings.Contains(said, "passphrase must be set") {
		return nil
	}
	return fmt.Errorf("stack %q: incorrect passphrase, or none: set %s or PULUMI_CONFIG_PASSPHRASE as when it "+
		"was brought up", stack, passphraseFile)
}

// createPassphrase writes a random passphrase. The link, unlike a rename, never replaces one that a
// concurrent run has just made.
func createPassphrase(file string) error {
	fresh := file + "." + rand.Text()
	if err := os.WriteFile(fresh, []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		return err
	}
	defer os.Remove(fresh)
	if err := os.Link(fresh, file); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// contextHost returns the engine that `docker context use` has chosen, which Pulumi does not follow by
// itself. It is empty if the environment chooses one, or nothing does.
func contextHost(ctx context.Context) string {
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
