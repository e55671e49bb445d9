package fault

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology"
)

// chain is the iptables chain, for IPv4 and IPv6, that holds all that is done to a node's network. So it can
// be found and undone, whoever did it. It comes before every other rule, and applies to established
// connections too.
const chain = "WARREN-FAULT"

// clearScript removes the chain and whatever leads into it, and makes sure of that.
const clearScript = `
for iptables in iptables ip6tables; do
  for hook in INPUT OUTPUT; do
    while $iptables -w 5 -D "$hook" -j ` + chain + ` 2>/dev/null; do :; done
  done
  $iptables -w 5 -F ` + chain + ` 2>/dev/null || continue
  $iptables -w 5 -X ` + chain + `
done
` + findScript + `
[[ -z $found ]] || { echo "rules are left: $found"; exit 1; }
`

// findScript looks for the chain. A kernel without IPv6 has none there.
const findScript = `
found=$( { iptables -w 5 -S; ip6tables -w 5 -S 2>/dev/null || true; } | grep -e ` + chain + ` || true)
`

// applyScript puts the rules of $1 (IPv4) and $2 (IPv6, may be empty) in effect, in the format of
// iptables-restore.
const applyScript = clearScript + `
iptables-restore -w 5 --noflush <<<"$1"
for hook in INPUT OUTPUT; do iptables -w 5 -I "$hook" -j ` + chain + `; done
[[ -n $2 ]] || exit 0
ip6tables-restore -w 5 --noflush <<<"$2"
for hook in INPUT OUTPUT; do ip6tables -w 5 -I "$hook" -j ` + chain + `; done
`

// probeScript connects to port $2 of address $1 for at most $3 seconds and prints after how many microseconds
// it got an answer, or "silent". A refusal is an answer: the packets went both ways. Another failure, such as
// "No route to host", is none. The time does not include the start of a process, since some faults add only
// milliseconds.
const probeScript = `
reply=$(timeout "$3" bash -c '
start=${EPOCHREALTIME/[.,]/}
: <>"/dev/tcp/$0/$1" && echo connected
echo $((${EPOCHREALTIME/[.,]/} - start))' "$1" "$2" 2>&1) || true
if [[ $reply =~ (connected|refused)$'\n'([0-9]+)$ ]]; then
  echo "${BASH_REMATCH[2]}"
else
  echo silent
fi
`

// flapScript cuts and heals until it is killed. The filter is in effect when it starts.
const flapScript = `
while sleep "$3"; do
  iptables -w 5 -F ` + chain + `
  [[ -z $2 ]] || ip6tables -w 5 -F ` + chain + `
  sleep "$4"
  iptables-restore -w 5 --noflush <<<"$1"
  [[ -z $2 ]] || ip6tables-restore -w 5 --noflush <<<"$2"
done
`

// endpoint is a host that a node talks to.
type endpoint struct {
	Name      string
	Addresses []netip.Addr
	// Port is one that the host listens on for the node.
	Port int
}

// locate returns where a container is now in the cluster's network. A container that does not run has no
// address.
func locate(ctx context.Context, c *cluster.Cluster, name, containerName string, port int) (endpoint, error) {
	inspected, err := c.Inspect(ctx, containerName)
	if err != nil {
		return endpoint{}, err
	}
	located := endpoint{Name: name, Port: port}
	network, attached := inspected.NetworkSettings.Networks[c.Outputs().Network]
	if !attached {
		return endpoint{}, fmt.Errorf("container %s is not in network %s", containerName, c.Outputs().Network)
	}
	for _, address := range []netip.Addr{network.IPAddress, network.GlobalIPv6Address} {
		if address.IsValid() {
			located.Addresses = append(located.Addresses, address)
		}
	}
	return located, nil
}

// locatePeers returns where nodes are; those that do not run are left out.
func locatePeers(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput) ([]endpoint, error) {
	var peers []endpoint
	for _, node := range nodes {
		peer, err := locate(ctx, c, node.Name, node.Container, topology.DistributionPort)
		if errdefs.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if len(peer.Addresses) > 0 {
			peers = append(peers, peer)
		}
	}
	return peers, nil
}

// filterRule says what becomes of the packets between a node and an address: options of iptables, such as
// "-s 172.18.0.3 -j DROP".
type filterRule func(netip.Addr) []string

// dropAll loses all packets in both directions.
func dropAll(peer netip.Addr) []string {
	return []string{fmt.Sprintf("-s %s -j DROP", peer), fmt.Sprintf("-d %s -j DROP", peer)}
}

// rulesFor renders a rule for peers in the format of iptables-restore, per address family; a family without
// peers is empty.
func rulesFor(apply filterRule, peers []endpoint) (ipv4, ipv6 string) {
	var lines [2][]string
	for _, peer := range peers {
		for _, address := range peer.Addresses {
			family := 0
			if address.Is6() {
				family = 1
			}
			for _, options := range apply(address) {
				lines[family] = append(lines[family], "-A "+chain+" "+options)
			}
		}
	}
	render := func(lines []string) string {
		if len(lines) == 0 {
			return ""
		}
		// Naming the chain creates it, or empties it.
		return "*filter\n:" + chain + " - [0:0]\n" + strings.Join(lines, "\n") + "\nCOMMIT"
	}
	return render(lines[0]), render(lines[1])
}

// filter is a rule in effect on one node's network.
type filter struct {
	Node  topology.NodeOutput
	Peers []endpoint
	Rule  filterRule
}

// Apply puts the filter in effect through a sidecar.
func (f filter) Apply(ctx context.Context, s *sidecar) error {
	ipv4, ipv6 := rulesFor(f.Rule, f.Peers)
	if ipv4 == "" && ipv6 == "" {
		return fmt.Errorf("nothing to do to the network of %s: no peer has an address", f.Node.Name)
	}
	if _, err := s.Run(ctx, applyScript, ipv4, ipv6); err != nil {
		return fmt.Errorf("set packet filters of %s: %w", f.Node.Name, err)
	}
	return nil
}

// hasNetwork reports whether a node's container has a network, as it does while it runs or is paused.
func hasNetwork(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (bool, error) {
	state, err := c.State(ctx, node.Container)
	return state == container.StateRunning || state == container.StatePaused, err
}

// onFilters runs a script about the packet filters of a node, unless the node can't have any.
func onFilters(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, script string,
) (output string, err error) {
	has, err := hasNetwork(ctx, c, node)
	if err != nil || !has || lacksTools(ctx, c, topology.NetworkToolsImage) {
		return "", err
	}
	err = inSidecar(ctx, c, node, func(s *sidecar) (err error) {
		output, err = s.Run(ctx, script)
		return err
	})
	return output, err
}

// isFiltered reports whether faults have put packet filters into the network of a node.
func isFiltered(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (bool, error) {
	rules, err := onFilters(ctx, c, node, findScript+`echo "$found"`)
	return rules != "", err
}

// clearFilters removes the sidecars and packet filters of a node. One that does not run has none.
func clearFilters(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	// The sidecars first: one of them may be about to change the filters.
	if err := removeSidecars(ctx, c, node.Name); err != nil {
		return err
	}
	if _, err := onFilters(ctx, c, node, clearScript); err != nil {
		return fmt.Errorf("clear packet filters of %s: %w", node.Name, err)
	}
	return nil
}

// removeSidecars removes the containers of role fault that belong to a node, or with no name all there are.
func removeSidecars(ctx context.Context, c *cluster.Cluster, node string) error {
	sidecars, err := ContainersByRole(ctx, c, topology.RoleFault, node)
	if err != nil {
		return err
	}
	for _, found := range sidecars {
		if err := c.Docker().Remove(ctx, found.ID); err != nil {
			return err
		}
	}
	return nil
}

// errSilent says that a connection got no answer, not even a refusal.
var errSilent = errors.New("no answer")

// connectTimeout is long for one network, where an answer takes less than a millisecond, and as long as a
// slowed one needs several times over.
const connectTimeout = time.Second

// Connect returns how long it took to connect from the sidecar's network to an endpoint, the longest of its
// addresses.
func (s *sidecar) Connect(ctx context.Context, to endpoint) (time.Duration, error) {
	var longest time.Duration
	for _, address := range to.Addresses {
		output, err := s.Run(ctx, probeScript, address.String(), strconv.Itoa(to.Port),
			strconv.FormatFloat(connectTimeout.Seconds(), 'f', -1, 64))
		if err != nil {
			return 0, fmt.Errorf("connect to %s: %w", to.Name, err)
		}
		if output == "silent" {
			return 0, fmt.Errorf("connect to %s at %s: %w within %s", to.Name, address, errSilent, connectTimeout)
		}
		micros, err := strconv.ParseInt(output, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("connect to %s: the probe printed %q", to.Name, output)
		}
		longest = max(longest, time.Duration(micros)*time.Microsecond)
	}
	return longest, nil
}

// Separated returns nil if none of the endpoints answers.
func (s *sidecar) Separated(ctx context.Context, from string, peers []endpoint) error {
	return parallel.Each(peers, func(peer endpoint) error {
		took, err := s.Connect(ctx, peer)
		if errors.Is(err, errSilent) {
			return nil
		}
		if err == nil {
			err = fmt.Errorf("%s still reaches %s (in %s)", from, peer.Name, took)
		}
		return err
	})
}

// Connected waits until all the endpoints answer.
func (s *sidecar) Connected(ctx context.Context, from string, peers []endpoint) error {
	return parallel.Each(peers, func(peer endpoint) error {
		return await(ctx, effectTimeout, func(ctx context.Context) error {
			if _, err := s.Connect(ctx, peer); err != nil {
				return fmt.Errorf("%s does not reach its peer: %w", from, err)
			}
			return nil
		})
	})
}

// countScript adds up the packets that matched the rules of the chain that contain $1.
//
//nolint:lll // a script
const countScript = `
{ iptables -w 5 -vS ` + chain + `; ip6tables -w 5 -vS ` + chain + ` 2>/dev/null || true; } |
  awk -v want=" $1 " '/^-A/ && index($0 " ", want) { for (i = 1; i < NF; i++) if ($i == "-c") n += $(i + 1) } END { print n + 0 }'
`

// Count returns how many packets matched the filter's rules that have an option.
func (s *sidecar) Count(ctx context.Context, option string) (int, error) {
	output, err := s.Run(ctx, countScript, option)
	if err != nil {
		return 0, fmt.Errorf("read packet counters: %w", err)
	}
	return strconv.Atoi(output)
}
