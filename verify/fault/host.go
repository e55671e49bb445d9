package fault

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// Network faults can be injected on any host, from a container on that host. Power failures and engine
// restarts work only on simulated hosts. See host_power.go.

// needsHosts returns an error unless the stack has several hosts, each with the network tools image, and this
// machine is not one of them. Like the other needs functions in this file, it is used as the Requires field
// of a Fault.
func needsHosts(c *cluster.Cluster) error {
	hosts := c.Outputs().Hosts
	if len(hosts) < 2 {
		return errors.New("needs several hosts, but the stack runs on a single Docker engine")
	}
	if err := checkOutsideMachine(hosts); err != nil {
		return err
	}
	return parallel.Each(hosts, func(h topology.Host) error {
		ctx, cancel := context.WithTimeout(context.Background(), effectTimeout)
		defer cancel()
		err := checkImage(ctx, c.DockerOn(h.Name), topology.NetworkToolsImage)
		if err != nil {
			return fmt.Errorf("host %s: %w", h.Name, err)
		}
		return nil
	})
}

// needsZones is the Requires function of faults that isolate a zone. They partition hosts, so they have the
// requirements of needsHosts, and also need hosts in at least two zones.
func needsZones(c *cluster.Cluster) error {
	if err := needsHosts(c); err != nil {
		return err
	}
	hosts := c.Outputs().Hosts
	for _, h := range hosts {
		if h.Zone != hosts[0].Zone {
			return nil
		}
	}
	return errors.New("needs several zones")
}

// needsLab is the Requires function of faults that need hosts that are simulated by warren-lab.
func needsLab(c *cluster.Cluster) error {
	if len(c.Outputs().Hosts) < 2 {
		return errors.New("needs several hosts, but the stack runs on a single Docker engine")
	}
	return parallel.Each(c.Outputs().Hosts, func(h topology.Host) error {
		_, err := findLabHost(context.Background(), h.Address)
		return err
	})
}

func needsVirtualAddress(c *cluster.Cluster) error {
	if c.Outputs().VirtualAddress == "" {
		return errors.New("needs warren:virtualAddress")
	}
	return needsLab(c)
}

// leaderHost returns the host of the node that leads the queue.
func leaderHost(ctx context.Context, c *cluster.Cluster, target Target) (topology.Host, error) {
	leader, err := c.Leader(ctx, target.VHost, target.Queue)
	if err != nil {
		return topology.Host{}, err
	}
	for _, h := range c.Outputs().Hosts {
		if h.Name == leader.Host {
			return h, nil
		}
	}
	return topology.Host{}, fmt.Errorf("%s is on host %q, which is not one of the stack's hosts", leader.Name,
		leader.Host)
}

// describeServices lists the nodes and load balancers on a host, for use in a message.
func describeServices(c *cluster.Cluster, hostName string) string {
	var parts []string
	for _, n := range c.Nodes() {
		if n.Host == hostName {
			parts = append(parts, n.Name)
		}
	}
	for _, b := range c.LoadBalancers() {
		if b.Host == hostName {
			parts = append(parts, "a load balancer")
		}
	}
	return strings.Join(parts, " and ")
}

// healHosts heals all host faults. It restores the power and network of simulated hosts, and removes the
// packet filters from all hosts. A host that does not respond does not prevent the others from being
// healed.
func healHosts(ctx context.Context, c *cluster.Cluster) error {
	return parallel.Each(c.Outputs().Hosts, func(h topology.Host) error {
		var restoreErr error
		if simulated, err := findLabHost(ctx, h.Address); err == nil {
			restoreErr = simulated.restore(ctx)
		}
		return errors.Join(restoreErr, shellOn(c, h).clear(ctx))
	})
}
