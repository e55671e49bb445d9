package fault

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"warren/operate/cluster"
	"warren/topology"
)

// labProgram is the command that simulates hosts. Faults run it as a separate process, much as they would
// call a real host's management controller, so that the simulator's code stays out of the warren binary.
const labProgram = "warren-lab"

// runLab runs `warren-lab hosts` and returns its output. It prefers a warren-lab binary in the directory of
// this executable to one on the PATH.
func runLab(ctx context.Context, args ...string) (string, error) {
	program := labProgram
	if self, err := os.Executable(); err == nil {
		if sibling, err := exec.LookPath(filepath.Join(filepath.Dir(self), labProgram)); err == nil {
			program = sibling
		}
	}
	cmd := exec.CommandContext(ctx, program, append([]string{"hosts"}, args...)...)
	// Ctrl-C must not interrupt the healing of a fault, so the command gets its own process group.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	output, err := cmd.Output()
	var exitErr *exec.ExitError
	if errors.As(err, &exitErr) && len(exitErr.Stderr) > 0 {
		err = errors.New(strings.TrimSpace(string(exitErr.Stderr)))
	}
	return string(output), err
}

// labHost is a simulated host on this machine. lab names the group of simulated hosts that it belongs to,
// and address is the host's own address, not a virtual one.
type labHost struct{ lab, name, address string }

// findLabHost returns the simulated host that has the given address, which may be a virtual address.
func findLabHost(ctx context.Context, address string) (labHost, error) {
	const requirement = "needs simulated hosts (`bin/warren-lab hosts up`)"
	output, err := runLab(ctx, "find", address)
	if err != nil {
		return labHost{}, fmt.Errorf("%s: %w", requirement, err)
	}
	var h labHost
	if _, err := fmt.Sscan(output, &h.lab, &h.name, &h.address); err != nil {
		return labHost{}, fmt.Errorf("%s: %w", requirement, err)
	}
	return h, nil
}

// run runs a warren-lab command, such as "off", for the host.
func (h labHost) run(ctx context.Context, command string) error {
	_, err := runLab(ctx, command, h.lab, h.name)
	return err
}

// ping returns nil if the host responds to a connection to the agent's port. A refused connection counts as
// a response, because the host may have no node, or its node may be stopped.
func (h labHost) ping(ctx context.Context) error {
	dialer := net.Dialer{Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(h.address, strconv.Itoa(topology.AgentPort)))
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil
	case err != nil:
		return err
	}
	return conn.Close()
}

// restore restores the host's power and network, and waits until it responds.
func (h labHost) restore(ctx context.Context) error {
	if err := h.run(ctx, "on"); err != nil {
		return err
	}
	return await(ctx, effectTimeout, h.ping)
}

// powerOffLeaderHost powers off the leader's host.
func powerOffLeaderHost(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	return takeHostOffline(ctx, c, host, "off",
		fmt.Sprintf("powered off host %s (running %s), which had the leader of %s",
			host.Name, describeServices(c, host.Name), target.Queue))
}

// powerOffVirtualAddressHost powers off the host that currently has the virtual address, which is the IP
// address that keepalived moves between the load balancers.
func powerOffVirtualAddressHost(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	outputs := c.Outputs()
	holder, err := findLabHost(ctx, outputs.VirtualAddress)
	if err != nil {
		return nil, err
	}
	for _, host := range outputs.Hosts {
		if host.Address == holder.address {
			return takeHostOffline(ctx, c, host, "off", fmt.Sprintf("powered off host %s (running %s), which had the "+
				"address %s", host.Name, describeServices(c, host.Name), outputs.VirtualAddress))
		}
	}
	return nil, fmt.Errorf("no host of the stack has the address %s", outputs.VirtualAddress)
}

// unplugHost disconnects the leader's host from the network.
func unplugHost(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	return takeHostOffline(ctx, c, host, "unplug", fmt.Sprintf("unplugged host %s (running %s), which had the "+
		"leader of %s", host.Name, describeServices(c, host.Name), target.Queue))
}

// takeHostOffline runs a warren-lab command that makes a host unreachable, and waits until it no longer
// responds.
func takeHostOffline(
	ctx context.Context, c *cluster.Cluster, host topology.Host, command, description string,
) (*Injection, error) {
	h, err := findLabHost(ctx, host.Address)
	if err != nil {
		return nil, err
	}
	return Inject(ctx, c, description, func(ctx context.Context) error {
		if err := h.ping(ctx); err != nil {
			return fmt.Errorf("host %s was not responding before the fault: %w", host.Name, err)
		}
		if err := h.run(ctx, command); err != nil {
			return err
		}
		return await(ctx, effectTimeout, func(ctx context.Context) error {
			if h.ping(ctx) == nil {
				return fmt.Errorf("host %s still responds", host.Name)
			}
			return nil
		})
	}, h.restore)
}

// restartEngine restarts the Docker engine on the leader's host.
func restartEngine(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	description := fmt.Sprintf("restarted the Docker engine on host %s (running %s), which had the leader of %s",
		host.Name, describeServices(c, host.Name), target.Queue)
	return restartEngineOf(ctx, c, host, description)
}

// restartEngineOf restarts the Docker engine on a host, and waits until the host's node has been restarted.
func restartEngineOf(
	ctx context.Context, c *cluster.Cluster, host topology.Host, description string,
) (*Injection, error) {
	h, err := findLabHost(ctx, host.Address)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(c.Nodes(), func(n topology.NodeOutput) bool { return n.Host == host.Name })
	if i < 0 {
		return nil, fmt.Errorf("host %s has no node", host.Name)
	}
	node := c.Nodes()[i]
	return Inject(ctx, c, description, func(ctx context.Context) error {
		before, err := c.Inspect(ctx, node.Container)
		if err != nil {
			return err
		}
		if err := h.run(ctx, "restart-engine"); err != nil {
			return err
		}
		return await(ctx, effectTimeout, func(ctx context.Context) error {
			after, err := c.Inspect(ctx, node.Container)
			switch {
			case err != nil:
				return err
			case !after.State.Running:
				return errors.New(node.Name + " is not running")
			case after.State.StartedAt == before.State.StartedAt:
				return errors.New(node.Name + " was not restarted")
			}
			return nil
		})
	}, func(context.Context) error { return nil })
}
