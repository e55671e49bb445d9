package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/operate/cluster"
	"warren/topology"
)

// errSeveralHosts means that a fault needs all nodes to run on one Docker engine.
var errSeveralHosts = errors.New("needs a single Docker engine, but the stack runs on several hosts: use " +
	"the host faults instead (--list shows them)")

// checkTools returns nil if all nodes run on one Docker engine, and that engine has the given tools image.
// A tools image contains the programs with which faults manipulate a node's network or disk.
func checkTools(ctx context.Context, c *cluster.Cluster, image string) error {
	if len(c.Outputs().Hosts) > 0 {
		return errSeveralHosts
	}
	return checkImage(ctx, c.Docker(), image)
}

// toolsUnavailable reports whether a tools image is known to be unusable on this stack. In that case, no
// fault that needs the image can have left anything behind.
func toolsUnavailable(ctx context.Context, c *cluster.Cluster, image string) bool {
	err := checkTools(ctx, c, image)
	return errors.As(err, &MissingImageError{}) || errors.Is(err, errSeveralHosts)
}

// labels returns the labels that identify a container that a fault starts. Pass an empty node if the
// container belongs to no node.
func labels(stack, role, node string) map[string]string {
	l := map[string]string{topology.LabelStack: stack, topology.LabelRole: role}
	if node != "" {
		l[topology.LabelNode] = node
	}
	return l
}

// bash returns a command line that runs a script with arguments. The script exits at its first error.
// "warren" becomes the script's $0, so that args start at $1.
func bash(script string, args ...string) []string {
	return append([]string{"bash", "-euo", "pipefail", "-c", script, "warren"}, args...)
}

// sidecar is a helper container that has access to either a node's network namespace or its volumes, and to
// nothing else.
type sidecar struct {
	cluster *cluster.Cluster
	id      string
}

// openNetworkSidecar starts a sidecar in the network namespace of a running node. The sidecar runs until it
// is closed or HealAll removes it.
func openNetworkSidecar(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*sidecar, error) {
	s, err := startSidecar(ctx, c, node, &container.HostConfig{
		NetworkMode: container.NetworkMode("container:" + node.Container),
		CapDrop:     []string{"ALL"},
		CapAdd:      []string{"NET_ADMIN"},
	})
	if err != nil {
		return nil, fmt.Errorf("starting a container in the network of %s: %w", node.Name, err)
	}
	return s, nil
}

// withSidecar starts a sidecar for a node, calls do, and removes the sidecar.
func withSidecar(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, do func(*sidecar) error,
) error {
	s, err := openNetworkSidecar(ctx, c, node)
	if err != nil {
		return err
	}
	err = do(s)
	closeErr := s.Close(context.WithoutCancel(ctx))
	return errors.Join(err, closeErr)
}

// openVolumeSidecar starts a sidecar that can change the files in a node's volumes. The node does not have
// to be running.
func openVolumeSidecar(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*sidecar, error) {
	s, err := startSidecar(ctx, c, node, &container.HostConfig{
		NetworkMode: "none",
		VolumesFrom: []string{node.Container},
		CapDrop:     []string{"ALL"},
		CapAdd:      []string{"DAC_OVERRIDE", "FOWNER"}, // the files belong to another user
	})
	if err != nil {
		return nil, fmt.Errorf("opening the volume of %s: %w", node.Name, err)
	}
	return s, nil
}

// startSidecar starts a container of the tools image for a node, with labels that let HealAll find it.
func startSidecar(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, hostConfig *container.HostConfig,
) (*sidecar, error) {
	hostConfig.Init = new(true) // The init process reaps the processes of connection tests that timed out.
	id, err := c.Docker().RunDetached(ctx, &container.Config{
		Image:  topology.NetworkToolsImage,
		Cmd:    []string{"sleep", "infinity"},
		Labels: labels(c.Stack(), topology.RoleFault, node.Name),
	}, hostConfig)
	if err != nil {
		return nil, err
	}
	return &sidecar{c, id}, nil
}

// Run runs a bash script with arguments in the sidecar and returns its output.
func (s *sidecar) Run(ctx context.Context, script string, args ...string) (string, error) {
	result, err := s.cluster.Exec(ctx, s.id, bash(script, args...)...)
	if err != nil {
		return "", err
	}
	if result.ExitCode != 0 {
		return "", fmt.Errorf("exit status %d: %s", result.ExitCode, strings.TrimSpace(result.Stderr+result.Stdout))
	}
	return strings.TrimSpace(result.Stdout), nil
}

// Launch starts a bash script in the background. The script runs until it exits or the sidecar is removed.
func (s *sidecar) Launch(ctx context.Context, script string, args ...string) error {
	docker := s.cluster.Docker()
	created, err := docker.ExecCreate(ctx, s.id, client.ExecCreateOptions{Cmd: bash(script, args...)})
	if err != nil {
		return err
	}
	_, err = docker.ExecStart(ctx, created.ID, client.ExecStartOptions{Detach: true})
	return err
}

// Close removes the sidecar.
func (s *sidecar) Close(ctx context.Context) error {
	return s.cluster.Docker().Remove(ctx, s.id)
}

// ContainersByRole returns the running and stopped containers that faults have started for a node, and
// whose role label is role. If node is empty, it returns all of the stack's containers with that role. For
// a stack on several hosts, it returns nothing; use hostShell.containers instead.
func ContainersByRole(
	ctx context.Context, c *cluster.Cluster, role, node string,
) ([]container.Summary, error) {
	if len(c.Outputs().Hosts) > 0 {
		return nil, nil
	}
	list, err := c.Docker().Containers(ctx,
		engine.Labeled(topology.StackLabel(c.Stack()), topology.RoleLabel(role)))
	if err != nil {
		return nil, fmt.Errorf("listing the containers with role %q: %w", role, err)
	}
	return slices.DeleteFunc(list, func(summary container.Summary) bool {
		return node != "" && summary.Labels[topology.LabelNode] != node
	}), nil
}
