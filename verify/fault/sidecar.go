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

// errSeveralHosts says that a fault needs all nodes on one engine.
var errSeveralHosts = errors.New("needs one engine, and the stack runs on several hosts: use the faults of " +
	"hosts (--list shows them)")

// haveTools returns nil if the nodes are on one engine, and that has an image with the tools of faults.
func haveTools(ctx context.Context, c *cluster.Cluster, image string) error {
	if len(c.Outputs().Hosts) > 0 {
		return errSeveralHosts
	}
	return haveImage(ctx, c.Docker(), image)
}

// lacksTools reports whether nobody can have used the tools of an image, so that they have left nothing.
func lacksTools(ctx context.Context, c *cluster.Cluster, image string) bool {
	err := haveTools(ctx, c, image)
	return errors.Is(err, errNoImage) || errors.Is(err, errSeveralHosts)
}

// labels are those by which a container of a fault is found again. The node is empty if it belongs to none.
func labels(stack, role, node string) map[string]string {
	l := map[string]string{topology.LabelStack: stack, topology.LabelRole: role}
	if node != "" {
		l[topology.LabelNode] = node
	}
	return l
}

// bash is the command that runs a script with arguments, and ends at its first error.
func bash(script string, args ...string) []string {
	return append([]string{"bash", "-euo", "pipefail", "-c", script, "warren"}, args...)
}

// sidecar is a container that shares a node's network namespace and may change what happens there, and
// nothing else.
type sidecar struct {
	cluster *cluster.Cluster
	id      string
}

// openSidecar starts a sidecar for a node that runs. It lives until it is closed, or found by HealAll.
func openSidecar(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*sidecar, error) {
	s, err := startSidecar(ctx, c, node, &container.HostConfig{
		NetworkMode: container.NetworkMode("container:" + node.Container),
		CapDrop:     []string{"ALL"},
		CapAdd:      []string{"NET_ADMIN"},
	})
	if err != nil {
		return nil, fmt.Errorf("start a container in the network of %s: %w", node.Name, err)
	}
	return s, nil
}

// inSidecar does something with a sidecar of a node, and closes that.
func inSidecar(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, do func(*sidecar) error,
) error {
	s, err := openSidecar(ctx, c, node)
	if err != nil {
		return err
	}
	return errors.Join(do(s), s.Close(context.WithoutCancel(ctx)))
}

// openVolume starts a container that may change the files in the volumes of a node, which need not run, and
// nothing else.
func openVolume(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*sidecar, error) {
	s, err := startSidecar(ctx, c, node, &container.HostConfig{
		NetworkMode: "none",
		VolumesFrom: []string{node.Container},
		CapDrop:     []string{"ALL"},
		CapAdd:      []string{"DAC_OVERRIDE", "FOWNER"}, // the files belong to another user
	})
	if err != nil {
		return nil, fmt.Errorf("open the volume of %s: %w", node.Name, err)
	}
	return s, nil
}

// startSidecar starts a container of the tools image for a node, labelled so that it is found again.
func startSidecar(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, host *container.HostConfig,
) (*sidecar, error) {
	host.Init = new(true) // reaps what is left of probes that timed out
	id, err := c.Docker().RunDetached(ctx, &container.Config{
		Image:  topology.NetworkToolsImage,
		Cmd:    []string{"sleep", "infinity"},
		Labels: labels(c.Stack(), topology.RoleFault, node.Name),
	}, host)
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

// Launch starts a bash script with arguments in the sidecar, which ends with it.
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

// ContainersByRole returns the containers of a role that faults have started for a node, running or not; for
// all nodes and none if its name is empty. What is on several hosts is for hostShell to find.
func ContainersByRole(
	ctx context.Context, c *cluster.Cluster, role, node string,
) ([]container.Summary, error) {
	if len(c.Outputs().Hosts) > 0 {
		return nil, nil
	}
	list, err := c.Docker().Containers(ctx,
		engine.Labeled(topology.StackLabel(c.Stack()), topology.RoleLabel(role)))
	if err != nil {
		return nil, fmt.Errorf("list containers of role %q: %w", role, err)
	}
	return slices.DeleteFunc(list, func(found container.Summary) bool {
		return node != "" && found.Labels[topology.LabelNode] != node
	}), nil
}
