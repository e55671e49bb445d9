package fault

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"warren/internal/peer"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// agentStatus returns what a node's agent reports about the node.
func agentStatus(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (peer.Node, error) {
	// The agent's port is not published, so make the request inside the container.
	const get = `exec 3<>"/dev/tcp/127.0.0.1/$1"; printf 'GET %s HTTP/1.0\r\n\r\n' "$2" >&3; timeout 10 cat <&3`
	response, err := c.Run(ctx, node.Container, bash(get, strconv.Itoa(topology.AgentPort), peer.StatusPath)...)
	if err != nil {
		return peer.Node{}, fmt.Errorf("querying the agent of %s: %w", node.Name, err)
	}
	_, body, _ := strings.Cut(response, "\r\n\r\n")
	var status peer.Status
	if err := json.Unmarshal([]byte(body), &status); err != nil {
		return peer.Node{}, fmt.Errorf("parsing the status of the agent of %s: %w", node.Name, err)
	}
	if status.Phase != peer.Running || status.Node == nil {
		return peer.Node{}, fmt.Errorf("the agent of %s is %s", node.Name, status.Phase)
	}
	return *status.Node, nil
}

// awaitStatus polls a node's agent until check accepts its status. It polls less often than await, because
// each query starts a process in a container that may be booting.
func awaitStatus(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, timeout time.Duration,
	check func(context.Context, peer.Node) error,
) error {
	timeout = scaleTimeout(ctx, timeout)
	return wait.Within(ctx, timeout, time.Second, node.Name, func(ctx context.Context) error {
		status, err := agentStatus(ctx, c, node)
		if err != nil {
			return err
		}
		return check(ctx, status)
	})
}

// Repairs counts the repairs that agents have attempted. Its keys name a kind of problem and a node, such as
// "vm-frozen on rabbit2".
type Repairs map[string]int

// CountRepairs returns the repairs since the nodes' volumes were created. It fails unless all agents respond.
func CountRepairs(ctx context.Context, c *cluster.Cluster) (Repairs, error) {
	const timeout = 30 * time.Second // An agent responds from memory, so only a busy engine can delay it.
	repairs := Repairs{}
	for _, node := range c.Nodes() {
		err := awaitStatus(ctx, c, node, timeout, func(_ context.Context, status peer.Node) error {
			for kind, count := range status.Repairs {
				repairs[fmt.Sprintf("%s on %s", kind, node.Name)] = count
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("counting the automatic repairs: %w", err)
		}
	}
	return repairs, nil
}

// Since returns the repairs that were attempted after an earlier count.
func (r Repairs) Since(earlier Repairs) Repairs {
	added := Repairs{}
	for key, count := range r {
		if count >= earlier[key] { // Otherwise, the node has lost its volume and counts from zero again.
			count -= earlier[key]
		}
		if count > 0 {
			added[key] = count
		}
	}
	return added
}

// Total returns the number of repairs of all kinds on all nodes.
func (r Repairs) Total() int {
	total := 0
	for _, count := range r {
		total += count
	}
	return total
}

// String lists the repairs in alphabetical order.
func (r Repairs) String() string {
	var parts []string
	for key, count := range r {
		parts = append(parts, fmt.Sprintf("%s (%d)", key, count))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// Obstacles returns the reasons that the agents give for not repairing their nodes. It is meant for error
// messages, and leaves out the agents that do not respond.
func Obstacles(ctx context.Context, c *cluster.Cluster) []string {
	var reasons []string
	for _, node := range c.Nodes() {
		status, _ := agentStatus(ctx, c, node)
		for _, p := range status.Problems {
			if p.Obstacle != "" {
				reasons = append(reasons, fmt.Sprintf("%s does not repair %s: %s", node.Name, p.Kind, p.Obstacle))
			}
		}
	}
	return slices.Compact(reasons)
}

// awaitAgent waits until a node has booted and has no problems. It leaves each problem to the node's agent,
// unless automatic repairs are turned off or earlier faults have used up the repair budget. In those cases,
// it makes the repair itself, and returns true.
func awaitAgent(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (byHand bool, err error) {
	err = awaitStatus(ctx, c, node, 2*bootTimeout, func(ctx context.Context, status peer.Node) error {
		if len(status.Problems) == 0 {
			if status.Booting || status.QueuesStopped {
				return fmt.Errorf("the queues of %s are not running", node.Name)
			}
			return nil
		}
		i := slices.IndexFunc(status.Problems, func(p peer.Problem) bool {
			return p.Exhausted || !c.Outputs().AutoRepair
		})
		if i >= 0 {
			byHand = true
			repair := killAndStart
			if kind := status.Problems[i].Kind; kind == peer.ReplicaStopped || kind == peer.VHostStopped {
				repair = restartStopped
			}
			if err := repair(ctx, c, node); err != nil {
				return err
			}
		}
		return fmt.Errorf("%s still has the problem %s", node.Name, status.Problems[0].Kind)
	})
	return byHand, err
}

// restartStopped restarts the stopped replicas and virtual hosts of a node, if it has any.
func restartStopped(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := awaitServing(ctx, c, node); err != nil {
		return err
	}
	return callRestartStopped(ctx, c, node)
}

// callRestartStopped asks a serving node to restart what has stopped. It retries, because the node refuses to
// start a virtual host that its agent is starting at the same time.
func callRestartStopped(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		var failures []struct{ Kind, VHost, Name, Error string }
		if err := c.Call(ctx, node, erlang.Repair("restart_stopped", nil), &failures); err != nil {
			return err
		}
		if len(failures) > 0 {
			f := failures[0]
			return fmt.Errorf("%s cannot repair %s (vhost %q, name %q): %s",
				node.Name, f.Kind, f.VHost, f.Name, f.Error)
		}
		return nil
	})
}

// killAndStart restarts a node that is too damaged to stop gracefully.
func killAndStart(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := killRunning(ctx, c, node); err != nil {
		return err
	}
	return startAll(ctx, c, node.Container)
}
