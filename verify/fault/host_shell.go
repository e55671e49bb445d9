package fault

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"

	"warren/internal/engine"
	"warren/operate/cluster"
	"warren/topology"
)

// hostRuleComment marks the packet filters on hosts.
const hostRuleComment = "warren-fault"

// hostShell runs scripts on a host, in containers of the tools image on the host's own network.
type hostShell struct {
	host   topology.Host
	docker *engine.Client
	stack  string
}

func shellOn(c *cluster.Cluster, host topology.Host) hostShell {
	return hostShell{host, c.DockerOn(host.Name), c.Stack()}
}

// start starts a container that runs a bash script with arguments on the host's network.
func (t hostShell) start(ctx context.Context, script string, args ...string) (id string, err error) {
	id, err = t.docker.RunDetached(ctx, t.config(script, args), hostNetwork())
	if err != nil {
		return "", fmt.Errorf("a container on host %s: %w", t.host.Name, err)
	}
	return id, nil
}

// run runs a bash script with arguments on the host's network, and returns what it printed.
func (t hostShell) run(ctx context.Context, script string, args ...string) (printed string, err error) {
	ended, err := t.docker.Run(ctx, t.config(script, args), hostNetwork())
	if err != nil {
		return "", fmt.Errorf("a container on host %s: %w", t.host.Name, err)
	}
	if ended.ExitCode != 0 {
		return "", fmt.Errorf("on host %s: exit status %d: %s", t.host.Name, ended.ExitCode, ended.Output())
	}
	return strings.TrimSpace(ended.Stdout), nil
}

// config returns a container for a bash script with arguments.
func (t hostShell) config(script string, args []string) *container.Config {
	return &container.Config{
		Image:      topology.NetworkToolsImage,
		Entrypoint: bash(script, args...),
		Labels:     labels(t.stack, topology.RoleFault, t.host.Name),
	}
}

// hostNetwork gives such a container the host's network.
func hostNetwork() *container.HostConfig {
	return &container.HostConfig{
		NetworkMode: "host", CapDrop: []string{"ALL"}, CapAdd: []string{"NET_ADMIN", "NET_RAW"},
	}
}

// containers returns those that faults have started on the host.
func (t hostShell) containers(ctx context.Context) ([]container.Summary, error) {
	return t.docker.Containers(ctx,
		engine.Labeled(topology.StackLabel(t.stack), topology.RoleLabel(topology.RoleFault)))
}

// rules runs a script that prints the packet filters which faults have left on the host.
func (t hostShell) rules(ctx context.Context, script string) (string, error) {
	if err := haveImage(ctx, t.docker, topology.NetworkToolsImage); errors.Is(err, errNoImage) {
		return "", nil // so nobody can have filtered anything
	}
	return t.run(ctx, script, hostRuleComment)
}

// clear removes what faults have done to the host's network: containers first, for one may be about to change
// filters.
func (t hostShell) clear(ctx context.Context) error {
	found, err := t.containers(ctx)
	if err != nil {
		return err
	}
	for _, f := range found {
		if err := t.docker.Remove(ctx, f.ID); err != nil {
			return err
		}
	}
	left, err := t.rules(ctx, hostClearScript)
	if err == nil && left != "" {
		err = fmt.Errorf("host %s: packet filters are left: %s", t.host.Name, left)
	}
	return err
}

// engineTimeout is how long an engine may take to list containers.
const engineTimeout = 10 * time.Second

// leftovers says what clear would remove. Nothing is known of a host whose engine does not answer.
func (t hostShell) leftovers(ctx context.Context) ([]string, error) {
	asking, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	found, err := t.containers(asking)
	if err != nil {
		return nil, ctx.Err()
	}
	var left []string
	for _, f := range found {
		left = append(left, fmt.Sprintf("a container %.12s that injects a fault", f.ID))
	}
	rules, err := t.rules(ctx, hostFindScript)
	if err == nil && rules != "" {
		left = append(left, "packet filters with the comment "+hostRuleComment)
	}
	return left, err
}

// hostFindScript prints the packet filters with a comment. The addresses of hosts are IPv4 ones.
const hostFindScript = `
for table in raw mangle; do iptables -w -t $table -S | grep -- "--comment $1" || true; done`

// hostClearScript removes the packet filters with a comment, and prints those that are left.
const hostClearScript = `
for table in raw mangle; do
	iptables -w -t $table -S | grep -- "--comment $1" | sed 's/^-A/-D/' | while read -r rule; do
		iptables -w -t $table $rule
	done || true
done` + hostFindScript

// hostCutScript loses all packets from and to addresses.
const hostCutScript = `
mark=$1; shift
for address; do
	iptables -w -t raw -I PREROUTING -s "$address" -m comment --comment "$mark" -j DROP
	iptables -w -t mangle -I POSTROUTING -d "$address" -m comment --comment "$mark" -j DROP
done`

// hostDelayScript holds all packets to addresses for a while. Without netfault they pass at once.
const hostDelayScript = `
mark=$1 queue=$2 delay=$3; shift 3
for address; do
	iptables -w -t mangle -I POSTROUTING -d "$address" -m comment --comment "$mark" \
		-j NFQUEUE --queue-num "$queue" --queue-bypass
done
exec netfault "$queue" delay "$delay"`
