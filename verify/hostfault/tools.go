package hostfault

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/api/types/filters"
	"github.com/docker/docker/client"

	"warren/internal/dockerhost"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault"
)

// comment marks the packet filters on hosts.
const comment = "warren-fault"

// tools run on a host: containers of the tools image on the host's own network.
type tools struct {
	host   topology.Host
	docker *client.Client
	stack  string
}

func toolsOn(c *cluster.Cluster, host topology.Host) tools {
	return tools{host, c.DockerOn(host.Name), c.Stack()}
}

// create starts a container that runs a bash script with arguments on the host's network.
func (t tools) create(ctx context.Context, script string, args ...string) (id string, err error) {
	id, err = dockerhost.Start(ctx, t.docker, t.config(script, args), hostConfig())
	if err != nil {
		return "", fmt.Errorf("a container on host %s: %w", t.host.Name, err)
	}
	return id, nil
}

// run runs a bash script with arguments on the host's network, and returns what it printed.
func (t tools) run(ctx context.Context, script string, args ...string) (printed string, err error) {
	ended, err := dockerhost.Run(ctx, t.docker, t.config(script, args), hostConfig())
	if err != nil {
		return "", fmt.Errorf("a container on host %s: %w", t.host.Name, err)
	}
	if ended.ExitCode != 0 {
		return "", fmt.Errorf("on host %s: exit status %d: %s", t.host.Name, ended.ExitCode, ended.Output())
	}
	return strings.TrimSpace(ended.Stdout), nil
}

// config is a container for a bash script with arguments.
func (t tools) config(script string, args []string) *container.Config {
	return &container.Config{
		Image:      topology.NetworkToolsImage,
		Entrypoint: append([]string{"bash", "-euo", "pipefail", "-c", script, "warren"}, args...),
		Labels: map[string]string{
			topology.LabelStack: t.stack, topology.LabelRole: topology.RoleFault, topology.LabelNode: t.host.Name,
		},
	}
}

// hostConfig gives such a container the host's network.
func hostConfig() *container.HostConfig {
	return &container.HostConfig{
		NetworkMode: "host", CapDrop: []string{"ALL"}, CapAdd: []string{"NET_ADMIN", "NET_RAW"},
	}
}

// containers are those that faults have started on the host.
func (t tools) containers(ctx context.Context) ([]container.Summary, error) {
	return t.docker.ContainerList(ctx, container.ListOptions{All: true, Filters: filters.NewArgs(
		filters.Arg("label", topology.StackLabel(t.stack)),
		filters.Arg("label", topology.RoleLabel(topology.RoleFault)),
	)})
}

// rules runs a script that prints the packet filters which faults have left on the host.
func (t tools) rules(ctx context.Context, script string) (string, error) {
	if err := fault.HaveImage(ctx, t.docker, topology.NetworkToolsImage); errors.Is(err, fault.ErrNoImage) {
		return "", nil // so nobody can have filtered anything
	}
	return t.run(ctx, script, comment)
}

// clear removes what faults have done to the host's network: containers first, for one may be about to change
// filters.
func (t tools) clear(ctx context.Context) error {
	found, err := t.containers(ctx)
	if err != nil {
		return err
	}
	for _, f := range found {
		if err := dockerhost.Remove(ctx, t.docker, f.ID); err != nil {
			return err
		}
	}
	left, err := t.rules(ctx, clearScript)
	if err == nil && left != "" {
		err = fmt.Errorf("host %s: packet filters are left: %s", t.host.Name, left)
	}
	return err
}

// answerTimeout is how long an engine may take to list containers.
const answerTimeout = 10 * time.Second

// leftovers says what clear would remove. Nothing is known of a host whose engine does not answer.
func (t tools) leftovers(ctx context.Context) ([]string, error) {
	asking, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	found, err := t.containers(asking)
	if err != nil {
		return nil, ctx.Err()
	}
	var left []string
	for _, f := range found {
		left = append(left, fmt.Sprintf("a container %.12s that injects a fault", f.ID))
	}
	rules, err := t.rules(ctx, findScript)
	if err == nil && rules != "" {
		left = append(left, "packet filters with the comment "+comment)
	}
	return left, err
}

// findScript prints the packet filters with a comment. The addresses of hosts are IPv4 ones.
const findScript = `
for table in raw mangle; do iptables -w -t $table -S | grep -- "--comment $1" || true; done`

// clearScript removes the packet filters with a comment, and prints those that are left.
const clearScript = `
for table in raw mangle; do
	iptables -w -t $table -S | grep -- "--comment $1" | sed 's/^-A/-D/' | while read -r rule; do
		iptables -w -t $table $rule
	done || true
done` + findScript

// cutScript loses all packets from and to addresses.
const cutScript = `
mark=$1; shift
for address; do
	iptables -w -t raw -I PREROUTING -s "$address" -m comment --comment "$mark" -j DROP
	iptables -w -t mangle -I POSTROUTING -d "$address" -m comment --comment "$mark" -j DROP
done`

// slowScript holds all packets to addresses for a while. Without netfault they pass at once.
const slowScript = `
mark=$1 queue=$2 delay=$3; shift 3
for address; do
	iptables -w -t mangle -I POSTROUTING -d "$address" -m comment --comment "$mark" \
		-j NFQUEUE --queue-num "$queue" --queue-bypass
done
exec netfault "$queue" delay "$delay"`
