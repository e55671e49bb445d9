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

// impairment is something that happens to the packets between all nodes.
type impairment struct {
	what string
	rule filterRule
	// netfault are the arguments of that program, if the rule hands packets to it. netem would do such things
	// for a whole interface, clients included, and not every kernel has it.
	netfault string
	probe    probe
}

// A probe sends packets from a sidecar to a peer. The error says what is missing from their fate.
type probe func(context.Context, *sidecar, endpoint) error

// toNetfault is the target of rules that hand packets to netfault, in the node's sidecar, through a netfilter
// queue. Without netfault they pass at once.
const (
	netfaultQueue = "42"
	toNetfault    = "NFQUEUE --queue-num " + netfaultQueue + " --queue-bypass"
)

// inject puts the impairment in effect, and proves it towards each peer of each node.
func (i impairment) inject(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	filters, err := everyNode(ctx, c, i.rule)
	if err != nil {
		return nil, err
	}
	return interfere(ctx, c, i.what, filters, func(ctx context.Context, s *sidecar, f filter) error {
		if i.netfault != "" {
			if err := s.Launch(ctx, "exec netfault "+netfaultQueue+" "+i.netfault); err != nil {
				return fmt.Errorf("start netfault for %s: %w", f.Node.Name, err)
			}
		}
		return await(ctx, effectTimeout, func(ctx context.Context) error {
			return parallel.Each(f.Peers, func(peer endpoint) error {
				if err := i.probe(ctx, s, peer); err != nil {
					return fmt.Errorf("between %s and %s %w", f.Node.Name, peer.Name, err)
				}
				return nil
			})
		})
	})
}

// everyNode returns a filter with the same rule between all nodes that run.
func everyNode(ctx context.Context, c *cluster.Cluster, apply filterRule) ([]filter, error) {
	var filters []filter
	for _, node := range c.Nodes() {
		has, err := hasNetwork(ctx, c, node)
		if err != nil {
			return nil, err
		}
		if !has {
			continue
		}
		peers, err := locatePeers(ctx, c, peersOf(c, node))
		if err != nil {
			return nil, err
		}
		if len(peers) > 0 {
			filters = append(filters, filter{Node: node, Peers: peers, Rule: apply})
		}
	}
	if len(filters) == 0 {
		return nil, errors.New("fewer than two nodes run, so that there is no network between them")
	}
	return filters, nil
}

// randomly is the rule that sends some percent of the packets for a peer to a target of iptables.
func randomly(percent float64, target string) filterRule {
	return func(peer netip.Addr) []string {
		return []string{fmt.Sprintf("-d %s -m statistic --mode random --probability %.2f -j %s",
			peer, percent/100, target)}
	}
}

// delayPackets lets every packet take longer, each way.
func delayPackets(by time.Duration) impairment {
	return impairment{
		what:     fmt.Sprintf("slowed the network between all nodes down to %s there and back", 2*by),
		rule:     func(peer netip.Addr) []string { return []string{fmt.Sprintf("-d %s -j %s", peer, toNetfault)} },
		netfault: "delay " + by.String(),
		probe: func(ctx context.Context, s *sidecar, peer endpoint) error {
			took, err := s.Connect(ctx, peer)
			if err == nil && took < 2*by {
				err = fmt.Errorf("a connection takes %s, and should take %s", took, 2*by)
			}
			return err
		},
	}
}

func losePackets(percent float64) impairment {
	return impairment{
		what:  fmt.Sprintf("lost %g %% of the packets between all nodes", percent),
		rule:  randomly(percent, "DROP"),
		probe: dropped(50, "no packet is lost"),
	}
}

func duplicatePackets(percent float64) impairment {
	return impairment{
		what:  fmt.Sprintf("duplicated %g %% of the packets between all nodes", percent),
		rule:  func(peer netip.Addr) []string { return randomly(percent, "TEE --gateway "+peer.String())(peer) },
		probe: pinged(`[[ $replies == *DUP!* ]]`, "no packet arrives twice"),
	}
}

// reorderPackets has some packets overtaken by those after them.
func reorderPackets(percent float64) impairment {
	return impairment{
		what:     fmt.Sprintf("let %g %% of the packets between all nodes be overtaken", percent),
		rule:     randomly(percent, toNetfault),
		netfault: "delay 20ms",
		probe: pinged(`! grep -o "icmp_seq=[0-9]*" <<<"$replies" | cut -d= -f2 | sort -nC`,
			"no packet is overtaken"),
	}
}

// damageScript fails unless a TCP segment with a wrong checksum arrives within a second.
const damageScript = `before=$(nstat -asz TcpInCsumErrors)
sleep 1
[[ $(nstat -asz TcpInCsumErrors) != "$before" ]]`

func corruptPackets(percent float64) impairment {
	return impairment{
		what:     fmt.Sprintf("flipped a bit in %g %% of the packets between all nodes", percent),
		rule:     randomly(percent, toNetfault),
		netfault: "corrupt",
		probe: func(ctx context.Context, s *sidecar, _ endpoint) error {
			if _, err := s.Run(ctx, damageScript); err != nil {
				return fmt.Errorf("no damaged packet arrives: %w", err)
			}
			return nil
		},
	}
}

// limitBandwidth lets only so many KiB a second through. What is more is lost, which TCP adapts to.
func limitBandwidth(kib int) impairment {
	return impairment{
		what: fmt.Sprintf("let only %d KiB a second through between any two nodes", kib),
		rule: func(peer netip.Addr) []string {
			return []string{fmt.Sprintf("-d %s -m hashlimit --hashlimit-name warren --hashlimit-mode dstip "+
				"--hashlimit-above %db/s --hashlimit-burst %[2]db -j DROP", peer, kib<<10)}
		},
		probe: dropped(4*kib, "more than that gets through"),
	}
}

// burstScript sends $2 packets of 1 KiB to the discard port of address $1. It makes no pauses, with which a
// busy machine would stay below any limit.
const burstScript = `for ((i = 0; i < $2; i++)); do printf %1024s "" >"/dev/udp/$1/9" || true; done`

// dropped returns a probe that sends so many packets to a peer, and fails unless the node's filters have lost
// some.
func dropped(packets int, unless string) probe {
	return func(ctx context.Context, s *sidecar, peer endpoint) error {
		if _, err := s.Run(ctx, burstScript, peer.Addresses[0].String(), strconv.Itoa(packets)); err != nil {
			return err
		}
		lost, err := s.Count(ctx, "DROP")
		if err == nil && lost == 0 {
			err = errors.New(unless)
		}
		return err
	}
}

// pinged returns a probe that pings a peer, and has a bash condition judge what came back ($replies).
func pinged(condition, unless string) probe {
	return func(ctx context.Context, s *sidecar, peer endpoint) error {
		met, err := s.Run(ctx, `replies=$(ping -c 100 -i 0.005 -W 1 "$1" || true)
if `+condition+`; then echo yes; else echo no; fi`, peer.Addresses[0].String())
		if err == nil && met != "yes" {
			err = errors.New(unless)
		}
		return err
	}
}
