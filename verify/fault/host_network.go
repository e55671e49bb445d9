package fault

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// hostQueueNumber is the netfilter queue that delays packets on a host.
const hostQueueNumber = 4242

// checkOutsideMachine returns an error if this machine is one of the hosts. A fault would then change this
// machine's own network, and a partition could cut it off from a host that it has to heal.
func checkOutsideMachine(hosts []topology.Host) error {
	localAddresses, err := net.InterfaceAddrs()
	if err != nil {
		return fmt.Errorf("listing this machine's addresses: %w", err)
	}
	for _, h := range hosts {
		for _, address := range localAddresses {
			network, ok := address.(*net.IPNet)
			if ok && network.IP.Equal(net.ParseIP(h.Address)) {
				return fmt.Errorf("must be run from a machine outside the stack: this machine is host %s, so the "+
					"fault would disrupt its own network", h.Name)
			}
		}
	}
	return nil
}

// checkHostNetworks proves that a fault's packet filters will be added on the stack's hosts, and not on this
// machine or any other.
func checkHostNetworks(ctx context.Context, c *cluster.Cluster) error {
	hosts := c.Outputs().Hosts
	if err := checkOutsideMachine(hosts); err != nil {
		return err
	}
	return parallel.Each(hosts, func(h topology.Host) error {
		if err := c.DockerOn(h.Name).CheckHostNetwork(ctx, h.Address); err != nil {
			return fmt.Errorf("host %s: %w", h.Name, err)
		}
		return nil
	})
}

// partitionHost partitions the leader's host from all other hosts.
func partitionHost(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	description := fmt.Sprintf("partitioned host %s (running %s), which had the leader of %s, from all other "+
		"hosts", host.Name,
		describeServices(c, host.Name), target.Queue)
	injection, err := isolateHosts(ctx, c, description,
		func(h topology.Host) bool { return h.Name == host.Name })
	if err != nil {
		return nil, err
	}
	for _, node := range c.Nodes() {
		if node.Host == host.Name {
			injection.Nodes = append(injection.Nodes, node)
		}
	}
	return injection, nil
}

// partitionZone partitions the hosts in the leader's zone from the hosts in other zones.
func partitionZone(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	description := fmt.Sprintf("partitioned zone %s, which had the leader of %s, from the other zones",
		host.Zone, target.Queue)
	return isolateHosts(ctx, c, description, func(h topology.Host) bool { return h.Zone == host.Zone })
}

// isolateHosts partitions the hosts for which shouldIsolate returns true from the other hosts.
func isolateHosts(
	ctx context.Context, c *cluster.Cluster, description string, shouldIsolate func(topology.Host) bool,
) (*Injection, error) {
	var isolated, others []topology.Host
	for _, h := range c.Outputs().Hosts {
		if shouldIsolate(h) {
			isolated = append(isolated, h)
		} else {
			others = append(others, h)
		}
	}
	if len(isolated) == 0 || len(others) == 0 {
		return nil, errors.New("cannot partition the hosts: all of them are on the same side")
	}
	if err := checkHostNetworks(ctx, c); err != nil {
		return nil, err
	}
	return Inject(ctx, c, description, func(ctx context.Context) error {
		err := parallel.Each(isolated, func(h topology.Host) error {
			args := append([]string{hostRuleComment}, hostAddresses(others)...)
			_, err := shellOn(c, h).run(ctx, hostCutScript, args...)
			return err
		})
		if err != nil {
			return err
		}
		return eachPair(isolated, others,
			func(from, to topology.Host) error { return awaitNoLink(ctx, c, from, to) })
	}, func(ctx context.Context) error {
		if err := clearHosts(ctx, c, isolated); err != nil {
			return err
		}
		return eachPair(isolated, others,
			func(from, to topology.Host) error { return awaitLink(ctx, c, from, to, 0) })
	})
}

// delayHosts returns an Injector that delays every packet between hosts.
func delayHosts(delay time.Duration) Injector {
	return func(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
		if err := checkHostNetworks(ctx, c); err != nil {
			return nil, err
		}
		hosts := c.Outputs().Hosts
		description := fmt.Sprintf("increased the round-trip time between all hosts to %s", 2*delay)
		return Inject(ctx, c, description, func(ctx context.Context) error {
			err := parallel.Each(hosts, func(h topology.Host) error {
				args := append([]string{hostRuleComment, strconv.Itoa(hostQueueNumber), delay.String()},
					hostAddresses(otherHosts(hosts, h))...)
				_, err := shellOn(c, h).start(ctx, hostDelayScript, args...)
				return err
			})
			if err != nil {
				return err
			}
			return eachPair(hosts, hosts, func(from, to topology.Host) error {
				return awaitLink(ctx, c, from, to, 2*delay)
			})
		}, func(ctx context.Context) error {
			if err := clearHosts(ctx, c, hosts); err != nil {
				return err
			}
			return eachPair(hosts, hosts, func(from, to topology.Host) error { return awaitLink(ctx, c, from, to, 0) })
		})
	}
}

func clearHosts(ctx context.Context, c *cluster.Cluster, hosts []topology.Host) error {
	return parallel.Each(hosts, func(h topology.Host) error { return shellOn(c, h).clear(ctx) })
}

func otherHosts(hosts []topology.Host, host topology.Host) []topology.Host {
	var others []topology.Host
	for _, h := range hosts {
		if h.Name != host.Name {
			others = append(others, h)
		}
	}
	return others
}

func hostAddresses(hosts []topology.Host) []string {
	list := make([]string, len(hosts))
	for i, h := range hosts {
		list[i] = h.Address
	}
	return list
}

// eachPair calls do for every pair of a host in from and a different host in to. Pairs with the same from
// host run sequentially, and different from hosts run in parallel.
func eachPair(from, to []topology.Host, do func(from, to topology.Host) error) error {
	return parallel.Each(from, func(a topology.Host) error {
		for _, b := range otherHosts(to, a) {
			if err := do(a, b); err != nil {
				return err
			}
		}
		return nil
	})
}

// hostProbeSeconds is the timeout for connecting to a host, in seconds. Even with the largest latency that
// a fault adds, connecting takes only a tenth of this time.
const hostProbeSeconds = "1"

// probeHost returns how long it takes to connect from one host to the agent's port on another, and whether
// there was a response. The agent does not have to be listening, because a refused connection counts as a
// response.
func probeHost(ctx context.Context, c *cluster.Cluster, from, to topology.Host) (time.Duration, bool, error) {
	output, err := shellOn(c, from).run(ctx, probeScript, to.Address,
		strconv.Itoa(topology.AgentPort), hostProbeSeconds)
	if err != nil {
		return 0, false, err
	}
	if output == "silent" {
		return 0, false, nil
	}
	micros, err := strconv.Atoi(strings.TrimSpace(output))
	return time.Duration(micros) * time.Microsecond, true, err
}

// awaitNoLink waits until one host cannot reach another.
func awaitNoLink(ctx context.Context, c *cluster.Cluster, from, to topology.Host) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		took, answered, err := probeHost(ctx, c, from, to)
		if err != nil {
			return err
		}
		if answered {
			return fmt.Errorf("host %s still reaches host %s (in %s)", from.Name, to.Name, took)
		}
		return nil
	})
}

// awaitLink waits until one host reaches another, with a round-trip time of at least minRoundTrip.
func awaitLink(
	ctx context.Context, c *cluster.Cluster, from, to topology.Host, minRoundTrip time.Duration,
) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		took, answered, err := probeHost(ctx, c, from, to)
		switch {
		case err != nil:
			return err
		case !answered:
			return fmt.Errorf("host %s cannot reach host %s", from.Name, to.Name)
		case took < minRoundTrip:
			return fmt.Errorf("host %s reaches host %s in %s, but should take at least %s", from.Name, to.Name, took,
				minRoundTrip)
		}
		return nil
	})
}
