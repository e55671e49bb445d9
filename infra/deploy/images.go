package deploy

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	cerrdefs "github.com/containerd/errdefs"

	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// Images provides the images that the stack needs: images/build pulls or builds the project's own, and all
// are copied from this machine's engine to the stack's hosts, which may be able to pull them from nowhere.
func (s *Stack) Images(ctx context.Context) error {
	if err := s.checkFile(); err != nil {
		return err
	}
	return s.provide(ctx, s.settings.images()...)
}

// FaultTools is Images for the images to inject faults with.
func (s *Stack) FaultTools(ctx context.Context) error {
	return s.provide(ctx, topology.NetworkToolsImage, topology.DiskToolsImage, topology.ClockToolsImage)
}

func (s *Stack) provide(ctx context.Context, images ...string) error {
	var own []string
	for _, image := range images {
		if name, ok := strings.CutPrefix(image, topology.ImagePrefix); ok {
			own = append(own, name)
		}
	}
	if len(own) > 0 {
		build := exec.CommandContext(ctx, filepath.Join(s.root, "images", "build"), own...)
		build.Stdout, build.Stderr = s.opts.Stdout, s.opts.Stderr
		if err := build.Run(); err != nil {
			return fmt.Errorf("images/build: %w", cmp.Or(context.Cause(ctx), err))
		}
	}
	return s.copyImages(ctx, images)
}

// reachableHosts returns the stack's hosts whose engines answer, and the names of the others.
func (s *Stack) reachableHosts(ctx context.Context) (hosts []topology.Host, unreachable []string, err error) {
	hosts, err = s.settings.hosts()
	unreachable = preflight.Unreachable(ctx, hosts)
	hosts = slices.DeleteFunc(hosts, func(h topology.Host) bool { return slices.Contains(unreachable, h.Name) })
	return hosts, unreachable, err
}

// copyImages copies images to the stack's hosts. Images of others that are not here are left to the hosts. A
// host that is unreachable is left out: the program says what can be deployed without it.
func (s *Stack) copyImages(ctx context.Context, images []string) error {
	out := s.opts.Stdout
	hosts, unreachable, err := s.reachableHosts(ctx)
	for _, name := range unreachable {
		fmt.Fprintf(out, "Host %s does not answer. No images are copied to it.\n", name)
	}
	if err != nil || len(hosts) == 0 {
		return err
	}
	own, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer own.Close()
	images = slices.DeleteFunc(images, func(image string) bool {
		_, err := own.ImageInspect(ctx, image)
		return cerrdefs.IsNotFound(err) && !strings.HasPrefix(image, topology.ImagePrefix)
	})
	var mu sync.Mutex // guards out
	return parallel.Each(hosts, func(h topology.Host) error {
		docker, err := engine.Connect(h)
		if err != nil {
			return err
		}
		defer docker.Close()
		copied, kept, err := own.CopyImages(ctx, docker, images...)
		if err != nil {
			return fmt.Errorf("copy images to host %s: %w", h.Name, err)
		}
		mu.Lock()
		defer mu.Unlock()
		if len(copied) > 0 {
			fmt.Fprintf(out, "Copied to host %s: %s\n", h.Name, strings.Join(copied, ", "))
		}
		if len(kept) > 0 {
			fmt.Fprintf(out, "Host %s keeps its own %s, which is newer than this machine's.\n", h.Name,
				strings.Join(kept, ", "))
		}
		return nil
	})
}
