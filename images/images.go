// Package images builds Warren's own container images from embedded files, so that neither an installed
// Warren nor a program that imports Warren needs a clone of the repository.
package images

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"time"

	"warren/internal/agentbinary"
	"warren/internal/engine"
	"warren/topology"
)

// files contains the build script and the directories with the Dockerfiles that it uses.
//
//go:embed build */Dockerfile
var files embed.FS

// Build pulls or builds those of the given images that this machine's engine does not have. local is the
// client of that engine, and out receives the progress. Downloads and logs go to the user's cache directory,
// unless WARREN_CACHE names another directory.
func Build(ctx context.Context, local *engine.Client, references []string, out io.Writer) error {
	info, err := local.Info(ctx)
	if err != nil {
		return err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	tempDir, err := os.MkdirTemp("", "warren-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tempDir)
	dir := filepath.Join(tempDir, "images")
	if err := os.CopyFS(dir, files); err != nil {
		return err
	}
	// The images that inject faults need one of Warren's own programs in their build directory.
	for _, reference := range references {
		image, _, _ := strings.Cut(strings.TrimPrefix(reference, topology.ImagePrefix), ":")
		if program, needed := agentbinary.FaultTools[image]; needed {
			file := filepath.Join(dir, image, path.Base(program))
			if err := agentbinary.Write(ctx, program, info.Architecture, file); err != nil {
				return err
			}
		}
	}

	var stderr strings.Builder
	build := Command(ctx, dir, references)
	// If a variable occurs twice, its last value is used.
	build.Env = append([]string{"WARREN_CACHE=" + filepath.Join(cache, "warren")}, build.Environ()...)
	build.Stdout = out
	build.Stderr = &stderr
	if err := build.Run(); err != nil {
		return fmt.Errorf("%w\n%s", errors.Join(err, context.Cause(ctx)), strings.TrimSpace(stderr.String()))
	}
	return nil
}

// Command returns the command that runs the build script in dir for the given images.
func Command(ctx context.Context, dir string, references []string) *exec.Cmd {
	build := exec.CommandContext(ctx, "bash", "build")
	for _, reference := range references {
		build.Args = append(build.Args, strings.TrimPrefix(reference, topology.ImagePrefix))
	}
	build.Dir = dir
	build.WaitDelay = 10 * time.Second // The children of a canceled script may keep its output open.
	return build
}
