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

// The network of any host can be broken, from a container on it. Only simulated hosts lose their power or
// their engine: see host_power.go.

// needsHosts is the Requires of faults that any hosts can have.
func needsHosts(c *cluster.Cluster) error {
	hosts := c.Outputs().Hosts
	if len(hosts) < 2 {
		return errors.New("needs several hosts, and the stack runs on one engine")
	}
	return parallel.Each(hosts, func(h topology.Host) error {
		ctx, cancel := context.WithTimeout(context.Background(), effectTimeout)
		defer cancel()
		err := haveImage(ctx, c.DockerOn(h.Name), topology.NetworkToolsImage)
		if errors.Is(err, errNoImage) { // it may be on this machine only
			err = fmt.Errorf("%w %s: run `warren images --fault-tools --stack %s`", errNoImage,
				topology.NetworkToolsImage,
				c.Stack())
		}
		if err != nil {
			err = fmt.Errorf("host %s: %w", h.Name, err)
		}
		return err
	})
}

// needsZones is the Requires of faults that cut zones off.
func needsZones(c *cluster.Cluster) error {
	if err := needsOutsider(c); err != nil {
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

// needsLab is the Requires of faults of power and of engines.
func needsLab(c *cluster.Cluster) error {
	if len(c.Outputs().Hosts) < 2 {
		return errors.New("needs several hosts, and the stack runs on one engine")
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

// describeResidents lists what is on a host, for people.
func describeResidents(c *cluster.Cluster, host string) string {
	var parts []string
	for _, n := range c.Nodes() {
		if n.Host == host {
			parts = append(parts, n.Name)
		}
	}
	for _, b := range c.LoadBalancers() {
		if b.Host == host {
			parts = append(parts, "a load balancer")
		}
	}
	return strings.Join(parts, " and ")
}

// healHosts undoes what faults have done to the hosts of a stack: simulated hosts without power or with their
// cable pulled, and packet filters on any hosts. It heals the others also if one does not answer.
func healHosts(ctx context.Context, c *cluster.Cluster) error {
	return parallel.Each(c.Outputs().Hosts, func(h topology.Host) error {
		var failure error
		if simulated, err := findLabHost(ctx, h.Address); err == nil {
			failure = simulated.restore(ctx)
		}
		return errors.Join(failure, shellOn(c, h).clear(ctx))
	})
}
