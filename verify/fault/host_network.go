package fault

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// hostQueueNumber is the netfilter queue of slowed packets on a host.
const hostQueueNumber = 4242

// needsOutsider is the Available of faults that cut hosts off.
func needsOutsider(c *cluster.Cluster) error {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return fmt.Errorf("look for this machine's addresses: %w", err)
	}
	if err := checkOutsider(own, c.Outputs().Hosts); err != nil {
		return err
	}
	return needsHosts(c)
}

// checkOutsider returns nil unless the machine with some addresses is one of the hosts, and reaches the
// engines of others over the network: it could not heal a host that is cut off from it.
func checkOutsider(own []net.Addr, hosts []topology.Host) error {
	overNetwork := slices.ContainsFunc(hosts, func(h topology.Host) bool {
		return !strings.HasPrefix(h.Engine, "unix://")
	})
	for _, h := range hosts {
		for _, address := range own {
			network, ok := address.(*net.IPNet)
			if ok && overNetwork && network.IP.Equal(net.ParseIP(h.Address)) {
				return fmt.Errorf("needs a machine that is none of the hosts: this one is host %s, and could not "+
					"heal those that are cut off from it", h.Name)
			}
		}
	}
	return nil
}

// isolateHost cuts the leader's host off from all others.
func isolateHost(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("cut host %s with %s, whose node led %s, off from all other hosts", host.Name,
		describeResidents(c, host.Name), target.Queue)
	return isolateHosts(ctx, c, what, func(h topology.Host) bool { return h.Name == host.Name })
}

// isolateZone cuts the hosts of the leader's zone off from those of other zones.
func isolateZone(ctx context.Context, c *cluster.Cluster, target Target) (*Injection, error) {
	host, err := leaderHost(ctx, c, target)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("cut zone %s, where the leader of %s was, off from the others", host.Zone, target.Queue)
	return isolateHosts(ctx, c, what, func(h topology.Host) bool { return h.Zone == host.Zone })
}

// isolateHosts cuts some hosts off from the others.
func isolateHosts(
	ctx context.Context, c *cluster.Cluster, what string, inside func(topology.Host) bool,
) (*Injection, error) {
	var in, out []topology.Host
	for _, h := range c.Outputs().Hosts {
		if inside(h) {
			in = append(in, h)
		} else {
			out = append(out, h)
		}
	}
	if len(in) == 0 || len(out) == 0 {
		return nil, errors.New("there is nothing to cut: all hosts are on one side")
	}
	return Inject(ctx, what, func(ctx context.Context) error {
		err := parallel.Each(in, func(h topology.Host) error {
			args := append([]string{hostRuleComment}, hostAddresses(out)...)
			_, err := shellOn(c, h).run(ctx, hostCutScript, args...)
			return err
		})
		if err != nil {
			return err
		}
		return eachPair(in, out, func(from, to topology.Host) error { return awaitNoLink(ctx, c, from, to) })
	}, func(ctx context.Context) error {
		if err := clearHosts(ctx, c, in); err != nil {
			return err
		}
		return eachPair(in, out, func(from, to topology.Host) error { return awaitLink(ctx, c, from, to, 0) })
	})
}

// delayHosts returns an Inject that makes every packet between hosts take longer.
func delayHosts(
	delay time.Duration,
) func(context.Context, *cluster.Cluster, Target) (*Injection, error) {
	return func(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
		hosts := c.Outputs().Hosts
		what := fmt.Sprintf("slowed the network between all hosts down to %s there and back", 2*delay)
		return Inject(ctx, what, func(ctx context.Context) error {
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
	var rest []topology.Host
	for _, h := range hosts {
		if h.Name != host.Name {
			rest = append(rest, h)
		}
	}
	return rest
}

func hostAddresses(hosts []topology.Host) []string {
	list := make([]string, len(hosts))
	for i, h := range hosts {
		list[i] = h.Address
	}
	return list
}

// eachPair calls do for all pairs of different hosts, for all that begin at the same host in turn.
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

// hostProbeSeconds is how long a host may take to answer. A slowed one needs a tenth of that.
const hostProbeSeconds = "1"

// probeHost returns how long it takes to connect from one host to the agent on another, which need not
// listen: a refusal is an answer. It reports false if there is none.
func probeHost(ctx context.Context, c *cluster.Cluster, from, to topology.Host) (time.Duration, bool, error) {
	printed, err := shellOn(c, from).run(ctx, probeScript, to.Address,
		strconv.Itoa(topology.AgentPort), hostProbeSeconds)
	if err != nil {
		return 0, false, err
	}
	if printed == "silent" {
		return 0, false, nil
	}
	micros, err := strconv.Atoi(strings.TrimSpace(printed))
	return time.Duration(micros) * time.Microsecond, true, err
}

// awaitNoLink waits until a host does not reach another.
func awaitNoLink(ctx context.Context, c *cluster.Cluster, from, to topology.Host) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		took, answered, err := probeHost(ctx, c, from, to)
		if err == nil && answered {
			err = fmt.Errorf("host %s still reaches host %s (in %s)", from.Name, to.Name, took)
		}
		return err
	})
}

// awaitLink waits until a host reaches another, and takes so long for it at least.
func awaitLink(ctx context.Context, c *cluster.Cluster, from, to topology.Host, least time.Duration) error {
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		took, answered, err := probeHost(ctx, c, from, to)
		switch {
		case err != nil:
			return err
		case !answered:
			return fmt.Errorf("host %s does not reach host %s", from.Name, to.Name)
		case took < least:
			return fmt.Errorf("host %s reaches host %s in %s, and should need %s", from.Name, to.Name, took, least)
		}
		return nil
	})
}
