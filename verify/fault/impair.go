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

// impairNetwork puts a rule in effect between all nodes. Probing sends packets to a peer and says what is missing
// from their fate.
func impairNetwork(ctx context.Context, c *cluster.Cluster, what string, rule Rule,
	probe func(context.Context, *Sidecar, Endpoint) error) (Injection, error) {
	filters, err := everyNode(ctx, c, rule)
	if err != nil {
		return nil, err
	}
	return Interfere(ctx, c, what, filters, func(ctx context.Context, s *Sidecar, f Filter) error {
		return Await(ctx, Timeout, func(ctx context.Context) error {
			return parallel.Each(f.Peers, func(peer Endpoint) error {
				if err := probe(ctx, s, peer); err != nil {
					return fmt.Errorf("between %s and %s %w", f.Node.Name, peer.Name, err)
				}
				return nil
			})
		})
	})
}

// lossPercent is how many of the packets that a node sends to its peers are lost.
const lossPercent = 10

// LosePackets loses some packets between all nodes.
func LosePackets(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	lossy := func(peer netip.Addr) []string {
		return []string{fmt.Sprintf("-d %s -m statistic --mode random --probability %.2f -j DROP", peer,
			lossPercent/100.0)}
	}
	return impairNetwork(ctx, c, fmt.Sprintf("lost %d %% of the packets between all nodes", lossPercent), lossy,
		dropped(50, "no packet is lost"))
}

// duplicatePercent is how many of the packets between nodes arrive twice.
const duplicatePercent = 10

// DuplicatePackets has some packets between all nodes arrive twice.
func DuplicatePackets(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	twice := func(peer netip.Addr) []string {
		return []string{fmt.Sprintf("-d %s -m statistic --mode random --probability %.2f -j TEE --gateway %s",
			peer, duplicatePercent/100.0, peer)}
	}
	what := fmt.Sprintf("duplicated %d %% of the packets between all nodes", duplicatePercent)
	return impairNetwork(ctx, c, what, twice,
		func(ctx context.Context, s *Sidecar, peer Endpoint) error {
			return pinged(ctx, s, peer, `[[ $replies == *DUP!* ]]`, "no packet arrives twice")
		})
}

const (
	// reorderPercent is how many of the packets between nodes are overtaken.
	reorderPercent = 25
	// reorderDelay is how much later they arrive than those after them.
	reorderDelay = 20 * time.Millisecond
)

// ReorderPackets has some packets between all nodes overtaken by those after them.
func ReorderPackets(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	what := fmt.Sprintf("let %d %% of the packets between all nodes be overtaken", reorderPercent)
	return divert(ctx, c, what, queued(reorderPercent), "delay "+reorderDelay.String(),
		func(ctx context.Context, s *Sidecar, f Filter, peer Endpoint) error {
			return pinged(ctx, s, peer,
				`! grep -o "icmp_seq=[0-9]*" <<<"$replies" | cut -d= -f2 | sort -nC`,
				fmt.Sprintf("between %s and %s no packet is overtaken", f.Node.Name, peer.Name))
		})
}

// corruptPercent is how many of the packets between nodes arrive with a flipped bit.
const corruptPercent = 5

// damageScript fails unless a TCP segment with a wrong checksum arrives within a second.
const damageScript = `before=$(nstat -asz TcpInCsumErrors)
sleep 1
[[ $(nstat -asz TcpInCsumErrors) != "$before" ]]`

// CorruptPackets flips a bit in some packets between all nodes.
func CorruptPackets(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	what := fmt.Sprintf("flipped a bit in %d %% of the packets between all nodes", corruptPercent)
	return divert(ctx, c, what, queued(corruptPercent), "corrupt",
		func(ctx context.Context, s *Sidecar, f Filter, _ Endpoint) error {
			if _, err := s.Run(ctx, damageScript); err != nil {
				return fmt.Errorf("no damaged packet arrives at %s: %w", f.Node.Name, err)
			}
			return nil
		})
}

// queued is the rule that sends some percent of the packets to netfault.
func queued(percent float64) Rule {
	return func(peer netip.Addr) []string {
		return []string{fmt.Sprintf("-d %s -m statistic --mode random --probability %.2f -j NFQUEUE "+
			"--queue-num %d --queue-bypass", peer, percent/100, queueNumber)}
	}
}

// narrow is how many bytes a second get from one node to another.
const narrow = 256 << 10

// LimitBandwidth lets only so much through between any two nodes. What is more is lost, which TCP adapts to.
func LimitBandwidth(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	limited := func(peer netip.Addr) []string {
		return []string{fmt.Sprintf("-d %s -m hashlimit --hashlimit-name warren --hashlimit-mode dstip "+
			"--hashlimit-above %db/s --hashlimit-burst %db -j DROP", peer, narrow, narrow)}
	}
	return impairNetwork(ctx, c, fmt.Sprintf("let only %d KiB a second through between any two nodes", narrow>>10),
		limited, dropped(4*narrow>>10, "more than that gets through"))
}

// burstScript sends $2 packets of 1 KiB to the discard port of address $1. It makes no pauses, with which a
// busy machine would stay below any limit.
const burstScript = `for ((i = 0; i < $2; i++)); do printf %1024s "" >"/dev/udp/$1/9" || true; done`

// dropped returns a probe that sends so many packets to a peer, and fails unless the node's filters have lost
// some.
func dropped(packets int, unless string) func(context.Context, *Sidecar, Endpoint) error {
	return func(ctx context.Context, s *Sidecar, peer Endpoint) error {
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

// pinged sends packets to a peer and has a bash condition judge what came back ($replies).
func pinged(ctx context.Context, s *Sidecar, peer Endpoint, condition, unless string) error {
	verdict, err := s.Run(ctx, `replies=$(ping -c 100 -i 0.005 -W 1 "$1" || true)
if `+condition+`; then echo yes; else echo no; fi`, peer.Addresses[0].String())
	if err == nil && verdict != "yes" {
		err = errors.New(unless)
	}
	return err
}
