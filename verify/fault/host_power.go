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

// labProgram simulates hosts. Faults run it as they would a real host's management controller, so that the
// simulator is not part of this program.
const labProgram = "warren-lab"

// runLab runs `warren-lab hosts` and returns what it printed. It prefers the program beside this one to that
// on PATH.
func runLab(ctx context.Context, args ...string) (string, error) {
	program := labProgram
	if self, err := os.Executable(); err == nil {
		if beside, err := exec.LookPath(filepath.Join(filepath.Dir(self), labProgram)); err == nil {
			program = beside
		}
	}
	cmd := exec.CommandContext(ctx, program, append([]string{"hosts"}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not end the healing
	printed, err := cmd.Output()
	if exit := new(exec.ExitError); errors.As(err, &exit) && len(exit.Stderr) > 0 {
		err = errors.New(strings.TrimSpace(string(exit.Stderr)))
	}
	return string(printed), err
}

// labHost is a simulated host on this machine.
type labHost struct{ lab, name, address string }

// findLabHost returns the simulated host that has an address, which may be a virtual one.
func findLabHost(ctx context.Context, address string) (labHost, error) {
	var h labHost
	printed, err := runLab(ctx, "find", address)
	if err == nil {
		_, err = fmt.Sscan(printed, &h.lab, &h.name, &h.address)
	}
	if err != nil {
		return h, fmt.Errorf("needs simulated hosts (`bin/warren-lab hosts up`): %w", err)
	}
	return h, nil
}

// do runs a command of the lab for the host, such as "off".
func (h labHost) do(ctx context.Context, command string) error {
	_, err := runLab(ctx, command, h.lab, h.name)
	return err
}

// ping returns nil if the host answers. A refusal is an answer: its node may not run, or it has none.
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

// restore gives the host its power and its network back, and waits until it answers.
func (h labHost) restore(ctx context.Context) error {
	if err := h.do(ctx, "on"); err != nil {
		return err
	}
	return await(ctx, effectTimeout, h.ping)
}

// loseHost takes the power of the leader's host.
func loseHost(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	return silenceHost(ctx, host, "off", fmt.Sprintf("took the power of host %s with %s, whose node led %s",
		host.Name, describeResidents(c, host.Name), target.Queue))
}

// loseVirtualAddress takes the power of the host that has the virtual address.
func loseVirtualAddress(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	outputs := c.Outputs()
	owner, err := findLabHost(ctx, outputs.VirtualAddress)
	if err != nil {
		return nil, err
	}
	for _, host := range outputs.Hosts {
		if host.Address == owner.address {
			return silenceHost(ctx, host, "off", fmt.Sprintf("took the power of host %s with %s, which had the "+
				"address %s", host.Name, describeResidents(c, host.Name), outputs.VirtualAddress))
		}
	}
	return nil, fmt.Errorf("no host of the stack has the address %s", outputs.VirtualAddress)
}

// unplugHost pulls the network cable of the leader's host.
func unplugHost(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	return silenceHost(ctx, host, "unplug", fmt.Sprintf("pulled the network cable of host %s with %s, whose "+
		"node led %s", host.Name, describeResidents(c, host.Name), target.Queue))
}

// silenceHost runs a command of the lab after which a host answers nobody.
func silenceHost(ctx context.Context, host topology.Host, command, what string) (*Injection, error) {
	h, err := findLabHost(ctx, host.Address)
	if err != nil {
		return nil, err
	}
	return Inject(ctx, what, func(ctx context.Context) error {
		if err := h.ping(ctx); err != nil {
			return fmt.Errorf("host %s did not answer before: %w", host.Name, err)
		}
		if err := h.do(ctx, command); err != nil {
			return err
		}
		return await(ctx, effectTimeout, func(ctx context.Context) error {
			if h.ping(ctx) == nil {
				return fmt.Errorf("host %s still answers", host.Name)
			}
			return nil
		})
	}, h.restore)
}

// restartEngine restarts the engine of the leader's host.
func restartEngine(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("restarted the engine of host %s with %s, whose node led %s", host.Name,
		describeResidents(c, host.Name), target.Queue)
	return restartEngineOf(ctx, c, host, what)
}

// restartEngineOf restarts the engine of a host with a node, and waits until the node has been started again.
func restartEngineOf(
	ctx context.Context, c *cluster.Cluster, host topology.Host, what string,
) (*Injection, error) {
	h, err := findLabHost(ctx, host.Address)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(c.Nodes(), func(n topology.NodeOutput) bool { return n.Host == host.Name })
	if i < 0 {
		return nil, fmt.Errorf("host %s has no node", host.Name)
	}
	leader := c.Nodes()[i]
	return Inject(ctx, what, func(ctx context.Context) error {
		before, err := c.Inspect(ctx, leader.Container)
		if err != nil {
			return err
		}
		if err := h.do(ctx, "restart-engine"); err != nil {
			return err
		}
		return await(ctx, effectTimeout, func(ctx context.Context) error {
			after, err := c.Inspect(ctx, leader.Container)
			switch {
			case err != nil:
				return err
			case !after.State.Running:
				return errors.New(leader.Name + " does not run")
			case after.State.StartedAt == before.State.StartedAt:
				return errors.New(leader.Name + " was not started again")
			}
			return nil
		})
	}, func(context.Context) error { return nil })
}
