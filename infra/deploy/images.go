package deploy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	cerrdefs "github.com/containerd/errdefs"

	"warren/images"
	"warren/infra/preflight"
	"warren/infra/pulumistate"
	"warren/infra/stackfile"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/progress"
	"warren/topology"
)

// EnsureImages provides the images that the stack needs. The script images/build pulls or builds Warren's
// own images. The images on this machine's engine are then copied to the stack's hosts, which may not have
// access to a registry.
func (s *Stack) EnsureImages(ctx context.Context) error {
	return s.ensureStackImages(ctx, func() (pulumistate.State, error) {
		if err := s.CopyFiles(); err != nil {
			return nil, err
		}
		return s.ExportState(ctx)
	})
}

// ensureStackImages implements [Stack.EnsureImages]. It only calls export if the images depend on the state.
func (s *Stack) ensureStackImages(ctx context.Context, export func() (pulumistate.State, error)) error {
	if s.hasImages {
		return nil
	}
	if err := s.checkStackFileExists(); err != nil {
		return err
	}
	image, deployed := s.settings.Get("image"), ""
	if image == topology.LocalImage || image == "" && s.settings.Get("hosts") != "" {
		// A stack without a readable state gets the images of a new stack. That cannot upgrade it, because the
		// Pulumi program chooses the image that the nodes run.
		if st, err := export(); err == nil {
			deployed = st.LastDeployment().Release()
		}
	}
	images := s.settings.Images(deployed)
	if image == topology.LocalImage && deployed == "" && s.settings.Get("series") == "" {
		images[0] = image // images/build finds out which series is available.
	}
	if err := s.ensureImages(ctx, images...); err != nil {
		return err
	}
	s.hasImages = true
	return nil
}

// EnsureFaultImages is like [Stack.EnsureImages] for the images that inject faults.
func (s *Stack) EnsureFaultImages(ctx context.Context) error {
	return s.ensureImages(ctx, topology.NetworkToolsImage, topology.DiskToolsImage, topology.ClockToolsImage)
}

func (s *Stack) ensureImages(ctx context.Context, images ...string) error {
	hosts, _ := s.settings.Hosts() // The Pulumi program reports invalid hosts.
	warrenImages := slices.DeleteFunc(slices.Clone(images), func(image string) bool {
		return !strings.HasPrefix(image, topology.ImagePrefix)
	})
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	if err := docker.Ping(ctx); err != nil {
		// engineMayBeSetElsewhere means that docker:host may be set although it is not in values.
		runsElsewhere := len(hosts) > 0 || s.settings.Values[stackfile.EngineKey] != "" ||
			s.settings.EngineMayBeSetElsewhere
		if len(warrenImages) == 0 && runsElsewhere {
			return nil // The remote engines pull the images themselves.
		}
		return errors.New(preflight.UnreachableProblem(docker, err))
	}
	// As in images/build, FORCE=1 treats existing images as missing.
	missing := slices.DeleteFunc(warrenImages, func(image string) bool {
		_, err := docker.ImageInspect(ctx, image)
		return err == nil && os.Getenv("FORCE") != "1"
	})
	if len(missing) > 0 {
		if err := s.buildImages(ctx, docker, missing); err != nil {
			if ctx.Err() != nil {
				err = context.Cause(ctx)
			}
			return fmt.Errorf("getting the images: %w", err)
		}
	}
	if i := slices.Index(images, topology.LocalImage); i >= 0 {
		images[i] = preflight.NewestLocalImage(ctx, engine.Group{docker})
	}
	return s.copyImages(ctx, docker, images)
}

// buildImages runs images/build for some of Warren's own images. In a project created by `warren init`, it
// uses the embedded copy of that script.
func (s *Stack) buildImages(ctx context.Context, docker *engine.Client, references []string) error {
	if s.settings.Standalone {
		return images.Build(ctx, docker, references, s.opts.Stdout)
	}
	build := images.Command(ctx, filepath.Join(s.root, "images"), references)
	build.Stdout = s.opts.Stdout
	build.Stderr = s.opts.Stderr
	return build.Run()
}

// ReachableHosts returns the stack's hosts whose engines respond, and the names of the unreachable hosts.
func (s *Stack) ReachableHosts(ctx context.Context) (hosts []topology.Host, unreachable []string, err error) {
	hosts, err = s.settings.Hosts()
	unreachable = preflight.Unreachable(ctx, hosts)
	hosts = slices.DeleteFunc(hosts, func(h topology.Host) bool { return slices.Contains(unreachable, h.Name) })
	return hosts, unreachable, err
}

// copyImages copies images to the stack's hosts. A third-party image that is not on the local engine is
// skipped, so that the hosts pull it themselves. An unreachable host is skipped too; the Pulumi program
// decides what can be deployed without it.
func (s *Stack) copyImages(ctx context.Context, local *engine.Client, images []string) error {
	report := progress.To(s.opts.Stdout)
	hosts, err := s.settings.Hosts()
	if err != nil || len(hosts) == 0 {
		return err
	}
	images = slices.DeleteFunc(images, func(image string) bool {
		_, err := local.ImageInspect(ctx, image)
		return cerrdefs.IsNotFound(err) && !strings.HasPrefix(image, topology.ImagePrefix)
	})
	return parallel.Each(hosts, func(h topology.Host) error {
		docker, err := preflight.ConnectIfReachable(ctx, h)
		if err != nil {
			report.Printf("Host %s does not answer. No images are copied to it.", h.Name)
			return nil // The Pulumi program reports the error.
		}
		defer docker.Close()
		copied, kept, err := local.CopyImages(ctx, docker, images...)
		if err != nil {
			return fmt.Errorf("copying images to host %s: %w", h.Name, err)
		}
		if len(copied) > 0 {
			report.Printf("Copied to host %s: %s", h.Name, strings.Join(copied, ", "))
		}
		if len(kept) > 0 {
			report.Printf("Host %s keeps its own %s, which is newer than this machine's.", h.Name,
				strings.Join(kept, ", "))
		}
		return nil
	})
}
