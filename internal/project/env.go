package project

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const passphraseFile = "PULUMI_CONFIG_PASSPHRASE_FILE"

// Tools returns the folder into which tools/install puts the project's own Pulumi.
func Tools(root string) string { return filepath.Join(root, ".warren", "tools") }

// Env returns what Pulumi needs beyond the environment of this process, by the names of the variables: the
// project's own toolchain, and its own state and passphrase unless the environment names others. It creates
// nothing.
func Env(ctx context.Context, root string) map[string]string {
	env := map[string]string{
		// The salt of a stack's secrets is taken from its state, so that Pulumi never writes it into
		// Pulumi.<stack>.yaml.
		"PULUMI_FALLBACK_TO_STATE_SECRETS_MANAGER": "true",
		"PULUMI_SKIP_UPDATE_CHECK":                 "true",
	}
	if path := os.Getenv("PATH"); !slices.Contains(filepath.SplitList(path), Tools(root)) {
		env["PATH"] = Tools(root) + ":" + filepath.Join(root, "bin") + ":" + path
	}
	// Our own Pulumi, or our own build of its Docker plugin, keeps its plugins in the project.
	home := filepath.Join(root, ".warren", "pulumi")
	if exists(filepath.Join(Tools(root), "pulumi")) || exists(filepath.Join(home, "plugins")) {
		env["PULUMI_HOME"] = home
	}
	data := dataFolder(ctx, root)
	if os.Getenv("PULUMI_BACKEND_URL") == "" {
		env["PULUMI_BACKEND_URL"] = "file://" + filepath.Join(data, "state")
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
	if err := os.MkdirAll(filepath.Join(dataFolder(ctx, root), "state"), 0o700); err != nil {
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

// HasState reports whether the project's own state holds a stack.
func HasState(ctx context.Context, root, stack string) bool {
	stacks := filepath.Join(dataFolder(ctx, root), "state", ".pulumi", "stacks")
	matches, err := filepath.Glob(filepath.Join(stacks, "*", stack+".json*"))
	return err == nil && len(matches) > 0
}

// dataFolder returns the folder of the project's own state and passphrase. It is in git's own folder, where
// `git clean` does not delete them. A project that was deployed before it was in git keeps them in .warren.
func dataFolder(ctx context.Context, root string) string {
	output, err := exec.CommandContext(ctx, "git", "-C", root, "rev-parse", "--path-format=absolute",
		"--git-common-dir", "--show-prefix").Output()
	git, prefix, _ := strings.Cut(strings.TrimSpace(string(output)), "\n")
	inGit, own := filepath.Join(git, "warren", prefix), filepath.Join(root, ".warren")
	if err != nil || exists(filepath.Join(own, "state")) && !exists(filepath.Join(inGit, "state")) {
		return own
	}
	return inGit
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
	if os.Getenv("DOCKER_HOST")+os.Getenv("DOCKER_CONTEXT") != "" {
		return ""
	}
	output, err := exec.CommandContext(ctx, "docker", "context", "inspect", "--format",
		"{{.Name}} {{.Endpoints.docker.Host}}").Output()
	name, host, _ := strings.Cut(strings.TrimSpace(string(output)), " ")
	if err != nil || name == "default" {
		return ""
	}
	return host
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
