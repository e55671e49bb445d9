package fault

import (
	"context"
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/operate/cluster"
	"warren/topology"
)

// MERGED: package packet changes what happens to the packets of a node, from a container that shares the node's
// network.

// errHosts says that the networks of single nodes are not changed on several hosts. To callers, the image
// is missing.
type errHosts struct{}

func (errHosts) Error() string {
	return "needs a stack on one engine; on several hosts, use the faults of hosts (--list shows them)"
}

func (errHosts) Is(target error) bool { return target == ErrNoImage }

// HaveTools returns nil if the image of the sidecars is there, and the nodes are on one engine.
func HaveTools(ctx context.Context, c *cluster.Cluster) error {
	if len(c.Outputs().Hosts) > 0 {
		return errHosts{}
	}
	return HaveImage(ctx, c.Docker(), topology.NetworkToolsImage)
}

// Sidecar is a container that shares a node's network namespace and may change what happens there, and
// nothing else.
type Sidecar struct {
	cluster *cluster.Cluster
	id      string
}

// OpenSidecar starts a sidecar for a node that runs. It lives until it is closed, or found by HealAll.
func OpenSidecar(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*Sidecar, error) {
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

// OpenVolume starts a container that may change the files in the volumes of a node, which need not run, and
// nothing else.
func OpenVolume(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (*Sidecar, error) {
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
) (*Sidecar, error) {
	init := true // reaps what is left of probes that timed out
	host.Init = &init
	id, err := c.Docker().RunDetached(ctx, &container.Config{
		Image: topology.NetworkToolsImage,
		Cmd:   []string{"sleep", "infinity"},
		Labels: map[string]string{
			topology.LabelStack: c.Stack(), topology.LabelRole: topology.RoleFault, topology.LabelNode: node.Name,
		},
	}, host)
	if err != nil {
		return nil, err
	}
	return &Sidecar{c, id}, nil
}

// Run runs a bash script with arguments in the sidecar and returns its output.
func (s *Sidecar) Run(ctx context.Context, script string, args ...string) (string, error) {
	result, err := s.cluster.Exec(ctx, s.id,
		append([]string{"bash", "-euo", "pipefail", "-c", script, "warren"}, args...)...)
	if err != nil {
		return "", err
	}
	if result.ExitCode != 0 {
		return "", fmt.Errorf("exit status %d: %s", result.ExitCode, strings.TrimSpace(result.Stderr+result.Stdout))
	}
	return strings.TrimSpace(result.Stdout), nil
}

// Launch starts a bash script with arguments in the sidecar, which ends with it.
func (s *Sidecar) Launch(ctx context.Context, script string, args ...string) error {
	docker := s.cluster.Docker()
	created, err := docker.ExecCreate(ctx, s.id, client.ExecCreateOptions{
		Cmd: append([]string{"bash", "-euo", "pipefail", "-c", script, "warren"}, args...),
	})
	if err != nil {
		return err
	}
	_, err = docker.ExecStart(ctx, created.ID, client.ExecStartOptions{Detach: true})
	return err
}

// Close removes the sidecar.
func (s *Sidecar) Close(ctx context.Context) error {
	return s.cluster.Docker().Remove(ctx, s.id)
}

// ContainersByRole returns the containers of a role that faults of nodes have started, running or not. These faults
// need one engine: what is on several hosts is for hostShell to find.
func ContainersByRole(ctx context.Context, c *cluster.Cluster, role string) ([]container.Summary, error) {
	if len(c.Outputs().Hosts) > 0 {
		return nil, nil
	}
	list, err := c.Docker().Containers(ctx, engine.Labeled(topology.StackLabel(c.Stack()), topology.RoleLabel(role)))
	if err != nil {
		return nil, fmt.Errorf("list containers of role %q: %w", role, err)
	}
	return list, nil
}
