package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	cerrdefs "github.com/containerd/errdefs"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// hosts are the hosts that a stack is spread over, as far as they can be read. What is wrong with them is for
// the program to tell.
func (s settings) hosts() ([]topology.Host, error) {
	text := s["warren:hosts"]
	if text == "" {
		return nil, nil
	}
	var hosts []topology.Host
	if err := json.Unmarshal([]byte(text), &hosts); err != nil {
		return nil, fmt.Errorf("warren:hosts: %w", err)
	}
	return hosts, nil
}

// CopyImages copies the images of a stack from this machine's engine to those of its hosts, which may be able
// to pull them from nowhere. Those that images/build makes must be here; others are left to the hosts if they
// are not. It tells what it does. A host that does not answer is left out:
// `pulumi up` says what can be deployed without it. Flags are those of `pulumi up`.
func CopyImages(ctx context.Context, root, stack string, out io.Writer, flags ...string) error {
	return copyTo(ctx, root, stack, out, flags, settings.images)
}

// CopyFaultTools is CopyImages for the images to inject faults with.
func CopyFaultTools(ctx context.Context, root, stack string, out io.Writer, flags ...string) error {
	return copyTo(ctx, root, stack, out, flags, func(settings) []string {
		return []string{topology.NetworkToolsImage, topology.DiskToolsImage}
	})
}

// copyTo copies some images to a stack's hosts.
func copyTo(
	ctx context.Context, root, stack string, out io.Writer, flags []string, choose func(settings) []string,
) error {
	settings, err := settingsOf(root, stack, flags...)
	if err != nil {
		return err
	}
	hosts, err := settings.hosts()
	if err != nil || len(hosts) == 0 {
		return err
	}
	for _, name := range hostsAway(ctx, hosts) {
		fmt.Fprintf(out, "Host %s does not answer. No images are copied to it.\n", name)
		hosts = slices.DeleteFunc(hosts, func(h topology.Host) bool { return h.Name == name })
	}
	images := choose(settings)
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
