package livestack

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/workspace"

	"warren/internal/project"
)

// isolatePulumi hides the developer's login, selected stack and passphrase from this process and its
// children, and gives Pulumi another home directory.
func isolatePulumi(ctx context.Context, pulumiHome string) error {
	if err := LinkDockerPlugin(ctx, pulumiHome); err != nil {
		return err
	}
	for _, name := range []string{
		project.BackendVariable, project.StackVariable, "PULUMI_ACCESS_TOKEN", "PULUMI_CREDENTIALS_PATH",
		"PULUMI_CONFIG_PASSPHRASE", "PULUMI_CONFIG_PASSPHRASE_FILE",
	} {
		if err := os.Unsetenv(name); err != nil {
			return err
		}
	}
	return os.Setenv("PULUMI_HOME", pulumiHome)
}

// LinkDockerPlugin links the Docker plugin that tools/install has provided into the Pulumi home directory of
// a test, so that Pulumi does not download it.
func LinkDockerPlugin(ctx context.Context, pulumiHome string) error {
	root, err := project.Find(".")
	if err != nil {
		return err
	}
	version, err := exec.CommandContext(ctx, "go", "list", "-C", root, "-m", "-f", "{{.Version}}",
		"github.com/pulumi/pulumi-docker/sdk/v4").Output()
	if err != nil {
		return fmt.Errorf("reading the version of the Docker plugin: %w", err)
	}
	const name = "pulumi-resource-docker"
	inHome := filepath.Join("plugins", "resource-docker-"+strings.TrimSpace(string(version)), name)
	link := filepath.Join(pulumiHome, inHome)
	if _, err := os.Stat(link); err == nil {
		return nil
	}

	// The substitute is among the project's tools, and the official plugin is in Pulumi's current home.
	plugin, err := exec.LookPath(filepath.Join(project.ToolsDir(root), name))
	if err != nil {
		plugin, err = workspace.GetPulumiPath(inHome)
	}
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(link), 0o700); err != nil {
		return err
	}
	// An earlier run may have linked a plugin that has since been deleted.
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Symlink(plugin, link)
}
