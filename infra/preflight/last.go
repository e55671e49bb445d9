package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/agent/plan"
	"warren/internal/wait"
	"warren/topology"
)

// LastDeployment is what the stack's own state says of its last deployment.
type LastDeployment struct {
	// Known reports that the state could tell. It can't in a program with other outputs than Warren's, or none.
	Known bool
	// Deployed reports that there was a deployment since the stack was created or destroyed.
	Deployed bool
	// Network is the name that the cluster's network had, in which the stack's name is.
	Network string
	// Owner is what the state identifies itself by; empty before the first deployment.
	Owner string
	// Nodes are the names of the nodes, NodeHosts the names of their hosts.
	Nodes     []string
	NodeHosts map[string]string
	// Hosts are the hosts that the stack was spread over.
	Hosts []topology.Host
}

// ReadLastDeployment reads the outputs of the last deployment of the stack that ctx deploys. Without outputs,
// nothing is known: somebody else's program may have deployed a cluster and exported nothing.
func ReadLastDeployment(ctx *pulumi.Context) (LastDeployment, error) {
	outputs, err := readState(ctx, "readStackOutputs", "name")
	if err != nil {
		return LastDeployment{}, err
	}
	return ParseLastDeployment(outputs), nil
}

// InState reports whether the state of the stack that ctx deploys has a resource.
func InState(ctx *pulumi.Context, urn pulumi.URN) (bool, error) {
	resources, err := readState(ctx, "readStackResourceOutputs", "stackName")
	_, exists := resources[string(urn)]
	return exists, err
}

// readState calls one of Pulumi's own functions that read a stack's state. parameter is what it calls the
// stack's name.
func readState(ctx *pulumi.Context, function, parameter string) (map[string]any, error) {
	var result struct {
		Outputs map[string]any `pulumi:"outputs"`
	}
	stack := fmt.Sprintf("%s/%s/%s", ctx.Organization(), ctx.Project(), ctx.Stack())
	// The outputs have secrets among them. None of those is used.
	err := whileHalfWritten(ctx.Context(), func() error {
		_, err := ctx.InvokePackageRaw("pulumi:pulumi:"+function, map[string]any{parameter: stack}, &result, "")
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read what the stack's last deployment left: %w", err)
	}
	return result.Outputs, nil
}

// stateWrite bounds the wait for a state that Pulumi is writing: many times what that takes on a slow disk.
const stateWrite = 30 * time.Second

// whileHalfWritten repeats a read of the stack's state as long as it finds an incomplete one. Pulumi saves
// the state with every resource, and does not replace a file in one step.
func whileHalfWritten(ctx context.Context, read func() error) error {
	var err error
	waited := wait.Within(ctx, stateWrite, 50*time.Millisecond, "Pulumi to save the state",
		func(context.Context) error {
			if err = read(); err != nil && strings.Contains(err.Error(), "failed to load checkpoint") {
				return err
			}
			return nil
		})
	if waited != nil {
		return waited
	}
	return err
}

// ParseLastDeployment reads a stack's outputs, which may be those of another program than Warren's.
func ParseLastDeployment(outputs map[string]any) LastDeployment {
	var out struct {
		Network, Owner string
		Nodes          []struct{ Name, NodeName, Host string }
		Hosts          []topology.Host
	}
	text, _ := json.Marshal(outputs) // they were JSON
	_ = json.Unmarshal(text, &out)   // an output of another type is skipped
	last := LastDeployment{Network: out.Network, Owner: out.Owner, Hosts: out.Hosts}
	for _, n := range out.Nodes {
		if n.NodeName == "" {
			continue
		}
		last.Nodes = append(last.Nodes, n.Name)
		if n.Host != "" {
			if last.NodeHosts == nil {
				last.NodeHosts = map[string]string{}
			}
			last.NodeHosts[n.Name] = n.Host
		}
	}
	last.Deployed = last.Network != "" && len(last.Nodes) > 0
	last.Known = last.Deployed
	return last
}

// RemovedHosts returns the hosts of the last deployment that a cluster has no more.
func (l LastDeployment) RemovedHosts(cluster *topology.Cluster) []topology.Host {
	if !l.Deployed {
		return nil
	}
	return without(l.Hosts, cluster.Hosts)
}

// without returns the hosts whose names none of the others has.
func without(hosts, others []topology.Host) []topology.Host {
	return slices.DeleteFunc(slices.Clone(hosts), func(h topology.Host) bool {
		return slices.ContainsFunc(others, func(other topology.Host) bool { return other.Name == h.Name })
	})
}

// RemovedNodes returns the nodes of the last deployment that a cluster has no more.
func (l LastDeployment) RemovedNodes(cluster *topology.Cluster) []string {
	return slices.DeleteFunc(slices.Clone(l.Nodes), func(name string) bool {
		return slices.ContainsFunc(cluster.Nodes, func(n topology.Node) bool { return n.Name == name })
	})
}

// RemovesOrMoves reports whether a cluster lacks a node or a host of the last deployment, or has a node
// elsewhere.
func (l LastDeployment) RemovesOrMoves(cluster *topology.Cluster) bool {
	return len(l.RemovedNodes(cluster)) > 0 || len(l.RemovedHosts(cluster)) > 0 ||
		slices.ContainsFunc(cluster.Nodes, l.wasElsewhere)
}

// HostOf returns the host that a node was on.
func (l LastDeployment) HostOf(n topology.Node) topology.Host {
	return (&topology.Cluster{Config: topology.Config{Hosts: l.Hosts}}).Host(l.NodeHosts[n.Name])
}

// wasElsewhere reports whether a node was on another host.
func (l LastDeployment) wasElsewhere(n topology.Node) bool {
	was := l.NodeHosts[n.Name]
	return was != "" && was != n.Host
}

// deployed reports whether a node was part of the stack.
func (l LastDeployment) deployed(node string) plan.Maybe[bool] {
	if !l.Known {
		return plan.Maybe[bool]{}
	}
	return plan.Known(slices.Contains(l.Nodes, node))
}
