package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	cerrdefs "github.com/containerd/errdefs"

	"warren/images"
	"warren/infra/agentbinary"
	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// Images provides the images that the stack needs: images/build pulls or builds Warren's own, and all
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
	hosts, _ := s.settings.hosts() // the program says what is wrong with them
	own := slices.DeleteFunc(slices.Clone(images), func(image string) bool {
		return !strings.HasPrefix(image, topology.ImagePrefix)
	})
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	if err := docker.Ping(ctx); err != nil {
		if len(own) == 0 && (len(hosts) > 0 || s.settings.values[engineKey] != "" || s.settings.engineHidden) {
			return nil // the stack runs elsewhere, and its images are pulled there
		}
		return errors.New(preflight.UnreachableProblem(docker, err))
	}
	missing := slices.DeleteFunc(own, func(image string) bool {
		_, err := docker.ImageInspect(ctx, image)
		return err == nil && os.Getenv("FORCE") != "1"
	})
	if len(missing) > 0 {
		if err := s.build(ctx, docker, missing); err != nil {
			return fmt.Errorf("get the images: %w", cmp.Or(context.Cause(ctx), err))
		}
	}
	return s.copyImages(ctx, docker, images)
}

// build runs images/build for some of Warren's own images. Without a clone, it is unpacked first.
func (s *Stack) build(ctx context.Context, docker *engine.Client, references []string) error {
	folder, args := filepath.Join(s.root, "images"), []string{"build"}
	for _, reference := range references {
		args = append(args, strings.TrimPrefix(reference, topology.ImagePrefix))
	}
	if s.settings.installed {
		folder = filepath.Join(s.root, ".warren", "build", "images")
		info, err := docker.Info(ctx)
		if err := cmp.Or(err, os.RemoveAll(folder), os.CopyFS(folder, images.Files)); err != nil {
			return err
		}
		for _, name := range args[1:] {
			image, _, _ := strings.Cut(name, ":")
			if program, needed := agentbinary.FaultTools[image]; needed {
				file := filepath.Join(folder, image, path.Base(program))
				if err := agentbinary.Write(ctx, program, info.Architecture, file); err != nil {
					return err
				}
			}
		}
	}
	build := exec.CommandContext(ctx, "bash", args...)
	build.Dir, build.Stdout, build.Stderr = folder, s.opts.Stdout, s.opts.Stderr
	return build.Run()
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
func (s *Stack) copyImages(ctx context.Context, own *engine.Client, images []string) error {
	out := s.opts.Stdout
	hosts, unreachable, err := s.reachableHosts(ctx)
	for _, name := range unreachable {
		fmt.Fprintf(out, "Host %s does not answer. No images are copied to it.\n", name)
	}
	if err != nil || len(hosts) == 0 {
		return err
	}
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
