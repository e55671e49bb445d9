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

// hostRuleComment is the iptables comment that identifies the rules that faults add on hosts.
const hostRuleComment = "warren-fault"

// hostShell runs scripts on a host, in containers of the tools image that use the host's network.
type hostShell struct {
	host   topology.Host
	docker *engine.Client
	stack  string
}

func shellOn(c *cluster.Cluster, host topology.Host) hostShell {
	return hostShell{host, c.DockerOn(host.Name), c.Stack()}
}

// start starts a bash script in the background on the host's network, and returns the ID of its container.
func (s hostShell) start(ctx context.Context, script string, args ...string) (id string, err error) {
	id, err = s.docker.RunDetached(ctx, s.config(script, args), hostNetwork())
	if err != nil {
		return "", fmt.Errorf("starting a container on host %s: %w", s.host.Name, err)
	}
	return id, nil
}

// run runs a bash script on the host's network and returns its output.
func (s hostShell) run(ctx context.Context, script string, args ...string) (output string, err error) {
	result, err := s.docker.Run(ctx, s.config(script, args), hostNetwork())
	if err != nil {
		return "", fmt.Errorf("running a container on host %s: %w", s.host.Name, err)
	}
	if result.ExitCode != 0 {
		return "", fmt.Errorf("on host %s: exit status %d: %s", s.host.Name, result.ExitCode, result.Output())
	}
	return strings.TrimSpace(result.Stdout), nil
}

// config returns the configuration of a container that runs a bash script.
func (s hostShell) config(script string, args []string) *container.Config {
	return &container.Config{
		Image:      topology.NetworkToolsImage,
		Entrypoint: bash(script, args...),
		Labels:     labels(s.stack, topology.RoleFault, s.host.Name),
	}
}

// hostNetwork returns the configuration that lets a container use and change the host's network.
func hostNetwork() *container.HostConfig {
	return &container.HostConfig{
		NetworkMode: "host", CapDrop: []string{"ALL"}, CapAdd: []string{"NET_ADMIN", "NET_RAW"},
	}
}

// containers returns the containers that faults have started on the host.
func (s hostShell) containers(ctx context.Context) ([]container.Summary, error) {
	return s.docker.Containers(ctx,
		engine.Labeled(topology.StackLabel(s.stack), topology.RoleLabel(topology.RoleFault)))
}

// runRulesScript runs hostFindScript or hostClearScript, and returns the script's output: the packet
// filters that faults have added and that are still on the host.
func (s hostShell) runRulesScript(ctx context.Context, script string) (string, error) {
	if err := checkImage(ctx, s.docker, topology.NetworkToolsImage); errors.As(err, &MissingImageError{}) {
		return "", nil // Without the image, no fault can have added filters.
	}
	return s.run(ctx, script, hostRuleComment)
}

// clear undoes all changes that faults have made to the host's network. It removes the containers first,
// because one of them may be about to change the filters.
func (s hostShell) clear(ctx context.Context) error {
	containers, err := s.containers(ctx)
	if err != nil {
		return err
	}
	for _, summary := range containers {
		if err := s.docker.Remove(ctx, summary.ID); err != nil {
			return err
		}
	}

	remaining, err := s.runRulesScript(ctx, hostClearScript)
	if err != nil {
		return err
	}
	if remaining != "" {
		return fmt.Errorf("host %s: some packet filters were not removed: %s", s.host.Name, remaining)
	}
	return nil
}

// engineTimeout is how long an engine may take to list containers.
const engineTimeout = 10 * time.Second

// leftovers describes what clear would remove. It returns nothing for a host whose engine does not respond.
func (s hostShell) leftovers(ctx context.Context) ([]string, error) {
	listCtx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	containers, err := s.containers(listCtx)
	if err != nil {
		// An engine that does not respond is not an error, so this fails only if the caller's context has ended.
		return nil, ctx.Err()
	}
	var leftovers []string
	for _, summary := range containers {
		leftovers = append(leftovers, fmt.Sprintf("a container %.12s that injects a fault", summary.ID))
	}
	rules, err := s.runRulesScript(ctx, hostFindScript)
	if err != nil {
		return leftovers, err
	}
	if rules != "" {
		leftovers = append(leftovers, "packet filters with the comment "+hostRuleComment)
	}
	return leftovers, nil
}

// hostFindScript prints the packet filters that have the comment $1. It does not run ip6tables, because
// hosts have only IPv4 addresses.
const hostFindScript = `
for table in raw mangle; do iptables -w -t $table -S | grep -- "--comment $1" || true; done`

// hostClearScript removes the packet filters that have the comment $1, and prints any that remain.
const hostClearScript = `
for table in raw mangle; do
	iptables -w -t $table -S | grep -- "--comment $1" | sed 's/^-A/-D/' | while read -r rule; do
		iptables -w -t $table $rule
	done || true
done` + hostFindScript

// hostCutScript drops all packets to and from some addresses. Its arguments are the iptables comment for
// the rules, followed by the addresses.
const hostCutScript = `
mark=$1; shift
for address; do
	iptables -w -t raw -I PREROUTING -s "$address" -m comment --comment "$mark" -j DROP
	iptables -w -t mangle -I POSTROUTING -d "$address" -m comment --comment "$mark" -j DROP
done`

// hostDelayScript delays all packets to some addresses by passing them to the netfault command through a
// netfilter queue. The script's arguments are the iptables comment for the rules, the queue number, the
// delay and the addresses. If netfault is not running, packets pass without delay.
const hostDelayScript = `
mark=$1 queue=$2 delay=$3; shift 3
for address; do
	iptables -w -t mangle -I POSTROUTING -d "$address" -m comment --comment "$mark" \
		-j NFQUEUE --queue-num "$queue" --queue-bypass
done
exec netfault "$queue" delay "$delay"`
