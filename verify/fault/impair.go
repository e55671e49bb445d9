package fault

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"time"

	"warren/internal/parallel"
	"warren/operate/cluster"
)

// impairment is a degradation of the network between all nodes.
type impairment struct {
	description string
	rule        filterRule
	// netfaultArgs contains the arguments of netfault, a helper program that delays or corrupts the packets that
	// rule sends to it. It is empty if rule does not use that program. Linux's netem is not used instead,
	// because it would affect a whole interface, including the clients' traffic, and because not every kernel
	// has it.
	netfaultArgs string
	probe        probe
}

// A probe sends packets to a peer from a sidecar, a helper container in a node's network namespace. It
// returns an error if the packets are not impaired as expected.
type probe func(context.Context, *sidecar, endpoint) error

// netfaultQueue is the number of the netfilter queue from which the program netfault, which runs in the
// node's sidecar, reads packets. toNetfault is the iptables target that sends packets to that queue. If
// netfault is not running, they pass unchanged.
const (
	netfaultQueue = "42"
	toNetfault    = "NFQUEUE --queue-num " + netfaultQueue + " --queue-bypass"
)

// inject applies the impairment, and verifies it from each node to each of its peers.
func (i impairment) inject(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	filters, err := filtersForAllNodes(ctx, c, i.rule)
	if err != nil {
		return nil, err
	}
	return injectFilters(ctx, c, i.description, filters, func(ctx context.Context, s *sidecar, f filter) error {
		if i.netfaultArgs != "" {
			if err := s.Launch(ctx, "exec netfault "+netfaultQueue+" "+i.netfaultArgs); err != nil {
				return fmt.Errorf("starting netfault for %s: %w", f.Node.Name, err)
			}
		}
		return await(ctx, effectTimeout, func(ctx context.Context) error {
			return parallel.Each(f.Peers, func(peer endpoint) error {
				if err := i.probe(ctx, s, peer); err != nil {
					return fmt.Errorf("between %s and %s: %w", f.Node.Name, peer.Name, err)
				}
				return nil
			})
		})
	})
}

// filtersForAllNodes returns filters that apply the same rule between all running nodes.
func filtersForAllNodes(ctx context.Context, c *cluster.Cluster, rule filterRule) ([]filter, error) {
	var filters []filter
	for _, node := range c.Nodes() {
		networked, err := hasNetwork(ctx, c, node)
		if err != nil {
			return nil, err
		}
		if !networked {
			continue
		}
		peers, err := locatePeers(ctx, c, peersOf(c, node))
		if err != nil {
			return nil, err
		}
		if len(peers) > 0 {
			filters = append(filters, filter{Node: node, Peers: peers, Rule: rule})
		}
	}
	if len(filters) == 0 {
		return nil, errors.New("fewer than two nodes are running, so there is no traffic between nodes to impair")
	}
	return filters, nil
}

// randomSampleRule returns a rule that sends a random percentage of the packets for a peer to an iptables
// target.
func randomSampleRule(percent float64, target string) filterRule {
	return func(peer netip.Addr) []string {
		return []string{fmt.Sprintf("-d %s -m statistic --mode random --probability %.2f -j %s",
			peer, percent/100, target)}
	}
}

// delayPackets delays every packet in each direction.
func delayPackets(delay time.Duration) impairment {
	return impairment{
		description: fmt.Sprintf("increased the round-trip time between all nodes to %s", 2*delay),
		rule: func(peer netip.Addr) []string {
			return []string{fmt.Sprintf("-d %s -j %s", peer,
				toNetfault)}
		},
		netfaultArgs: "delay " + delay.String(),
		probe: func(ctx context.Context, s *sidecar, peer endpoint) error {
			took, err := s.Connect(ctx, peer)
			if err != nil {
				return err
			}
			if took < 2*delay {
				return fmt.Errorf("connecting takes %s, but should take at least %s", took, 2*delay)
			}
			return nil
		},
	}
}

func dropPackets(percent float64) impairment {
	return impairment{
		description: fmt.Sprintf("dropped %g %% of the packets between all nodes", percent),
		rule:        randomSampleRule(percent, "DROP"),
		probe:       dropProbe(50, "no packet is lost"),
	}
}

func duplicatePackets(percent float64) impairment {
	return impairment{
		description: fmt.Sprintf("duplicated %g %% of the packets between all nodes", percent),
		rule: func(peer netip.Addr) []string {
			return randomSampleRule(percent,
				"TEE --gateway "+peer.String())(peer)
		},
		probe: pingProbe(`[[ $replies == *DUP!* ]]`, "no packet arrives twice"),
	}
}

// reorderPackets delays a percentage of the packets, so that later packets overtake them.
func reorderPackets(percent float64) impairment {
	return impairment{
		description:  fmt.Sprintf("reordered %g %% of the packets between all nodes", percent),
		rule:         randomSampleRule(percent, toNetfault),
		netfaultArgs: "delay 20ms",
		// The condition is true if the sequence numbers of the replies are not in ascending order.
		probe: pingProbe(`! grep -o "icmp_seq=[0-9]*" <<<"$replies" | cut -d= -f2 | sort -nC`,
			"no packet is overtaken"),
	}
}

// checksumErrorScript fails unless a TCP segment with a wrong checksum arrives within a second.
const checksumErrorScript = `before=$(nstat -asz TcpInCsumErrors)
sleep 1
[[ $(nstat -asz TcpInCsumErrors) != "$before" ]]`

func corruptPackets(percent float64) impairment {
	return impairment{
		description:  fmt.Sprintf("flipped a bit in %g %% of the packets between all nodes", percent),
		rule:         randomSampleRule(percent, toNetfault),
		netfaultArgs: "corrupt",
		probe: func(ctx context.Context, s *sidecar, _ endpoint) error {
			if _, err := s.Run(ctx, checksumErrorScript); err != nil {
				return fmt.Errorf("no corrupted packet arrives: %w", err)
			}
			return nil
		},
	}
}

// limitBandwidth limits the bandwidth to kib KiB per second. Excess packets are dropped, and TCP adapts to
// that.
func limitBandwidth(kib int) impairment {
	return impairment{
		description: fmt.Sprintf("limited the bandwidth between any two nodes to %d KiB per second", kib),
		rule: func(peer netip.Addr) []string {
			return []string{fmt.Sprintf("-d %s -m hashlimit --hashlimit-name warren --hashlimit-mode dstip "+
				"--hashlimit-above %db/s --hashlimit-burst %[2]db -j DROP", peer, kib<<10)}
		},
		// The probe sends four seconds' worth of 1 KiB packets at once.
		probe: dropProbe(4*kib, "the bandwidth is not limited"),
	}
}

// burstScript sends $2 packets of 1 KiB to the discard port of address $1. It does not pause between
// packets, because with pauses a busy machine might never reach the bandwidth limit.
const burstScript = `for ((i = 0; i < $2; i++)); do printf %1024s "" >"/dev/udp/$1/9" || true; done`

// dropProbe returns a probe that sends a number of packets to a peer. It fails with failureMessage unless
// the node's filters have dropped some packets.
func dropProbe(packets int, failureMessage string) probe {
	return func(ctx context.Context, s *sidecar, peer endpoint) error {
		if _, err := s.Run(ctx, burstScript, peer.Addresses[0].String(), strconv.Itoa(packets)); err != nil {
			return err
		}
		lost, err := s.Count(ctx, "DROP")
		if err != nil {
			return err
		}
		if lost == 0 {
			return errors.New(failureMessage)
		}
		return nil
	}
}

// pingProbe returns a probe that pings a peer and evaluates a bash condition on the output, which is in
// $replies. It fails with failureMessage if the condition is false.
func pingProbe(condition, failureMessage string) probe {
	return func(ctx context.Context, s *sidecar, peer endpoint) error {
		output, err := s.Run(ctx, `replies=$(ping -c 100 -i 0.005 -W 1 "$1" || true)
if `+condition+`; then echo yes; else echo no; fi`, peer.Addresses[0].String())
		if err != nil {
			return err
		}
		if output != "yes" {
			return errors.New(failureMessage)
		}
		return nil
	}
}
