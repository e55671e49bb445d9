package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"warren/internal/parallel"
	"warren/internal/rabbitmq/erlang"
)

// Probe runs a command in a throw-away container of an image, with files in it and without a network. That
// finds out what an engine does not tell.
func (c *Client) Probe(ctx context.Context, image string, command []string, files ...File) (Result, error) {
	return c.Run(ctx, &container.Config{Image: image, Entrypoint: command},
		&container.HostConfig{NetworkMode: network.NetworkNone}, files...)
}

// OpenFiles returns how many files a process in a container may open if so many are asked for. It is fewer if
// the engine has a lower limit that it can't raise.
func (c *Client) OpenFiles(ctx context.Context, image string, wanted int) (int, error) {
	config := &container.Config{Image: image, Entrypoint: []string{"sh", "-c", "ulimit -Hn"}}
	host := &container.HostConfig{NetworkMode: network.NetworkNone}
	host.Ulimits = []*container.Ulimit{{Name: "nofile", Soft: int64(wanted), Hard: int64(wanted)}}
	result, err := c.Run(ctx, config, host)
	if err != nil && strings.Contains(err.Error(), "rlimit") {
		host.Ulimits = nil
		result, err = c.Run(ctx, config, host)
	}
	if err != nil {
		return 0, err
	}
	if result.Output() == "unlimited" {
		return wanted, nil
	}
	granted, err := strconv.Atoi(result.Output())
	if err != nil {
		return 0, fmt.Errorf("what a container may open: %w", err)
	}
	return min(granted, wanted), nil
}

// FreeDisk returns how many bytes are free in a directory of the engine's machine or, if that is empty, where
// the engine keeps its volumes.
func (c *Client) FreeDisk(ctx context.Context, image, directory string) (int64, error) {
	// The root of a container can be on another disk than its volumes, as with the containerd image store.
	probe := mount.Mount{Type: mount.TypeVolume, Target: "/probe"}
	if directory != "" {
		probe.Type, probe.Source = mount.TypeBind, directory
	}
	result, err := c.Run(ctx,
		&container.Config{Image: image, Entrypoint: []string{"stat", "-f", "-c", "%a %S", probe.Target}},
		&container.HostConfig{NetworkMode: network.NetworkNone, Mounts: []mount.Mount{probe}})
	if err != nil {
		return 0, err
	}
	var blocks, size int64
	if _, err := fmt.Sscan(result.Output(), &blocks, &size); err != nil {
		return 0, fmt.Errorf("free disk space: %q: %w", result.Output(), err)
	}
	return blocks * size, nil
}

// HasAddress reports whether the engine's machine has an IP address, so that ports of containers can be
// published there.
func (c *Client) HasAddress(ctx context.Context, image, address string) (bool, error) {
	ip, err := netip.ParseAddr(address)
	if err != nil {
		return false, err
	}
	port := network.MustParsePort("1/tcp") // any; the engine chooses the one on the machine
	_, err = c.Run(ctx,
		&container.Config{Image: image, Entrypoint: []string{"true"}, ExposedPorts: network.PortSet{port: {}}},
		&container.HostConfig{PortBindings: network.PortMap{port: {{HostIP: ip}}}})
	if err != nil && strings.Contains(err.Error(), "cannot assign requested address") {
		return false, nil
	}
	return err == nil, err
}

// reachTimeout bounds the test of the ports between hosts. A firewall that silently drops a connection takes
// 10 s of it.
const reachTimeout = time.Minute

// HostPorts is a host with the ports that the other hosts must reach.
type HostPorts struct {
	*Client
	// Address is where the other hosts reach the ports.
	Address string
	Ports   []int
	// Listening reports that something listens at the ports already. Otherwise the test itself does.
	Listening bool
}

// UnreachablePort is a port of host To that host From does not reach.
type UnreachablePort struct {
	From, To string
	Port     int
}

// UnreachablePorts tests which ports of hosts the other hosts can't reach. Only containers can test that,
// because Docker forwards published ports past the host's own firewall. So each host gets a container of the
// given image, which needs bash and Erlang, and which is removed afterwards. A host where that fails is left
// out, and is named in the error. tried has the names of the others.
func UnreachablePorts(
	ctx context.Context, hosts []HostPorts, image string,
) (missed []UnreachablePort, tried []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	probes := make([]*portProbe, len(hosts))
	for i, host := range hosts {
		probes[i] = &portProbe{HostPorts: host}
	}
	_ = parallel.Each(probes, func(p *portProbe) error { // each keeps its own failure
		p.failure = p.listen(ctx, image)
		return nil
	})
	defer func() {
		err = errors.Join(err, parallel.Each(probes, func(p *portProbe) error { return p.close(ctx) }))
	}()
	started := slices.DeleteFunc(slices.Clone(probes), func(p *portProbe) bool { return p.failure != nil })
	err = parallel.Each(started, func(p *portProbe) error { return p.dial(ctx, probes) })
	for _, p := range started {
		missed, tried = append(missed, p.missed...), append(tried, p.Host)
	}
	for _, p := range probes {
		if p.failure != nil {
			err = errors.Join(err, fmt.Errorf("host %s: %w", p.Host, p.failure))
		}
	}
	return missed, tried, err
}

// portProbe is the test on one host, with its container.
type portProbe struct {
	HostPorts

	id      string
	failure error
	missed  []UnreachablePort
}

// awaitScript waits until something listens at ports of the container.
const awaitScript = `for port; do until (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do sleep 0.1; done; done`

// dialScript connects to addresses with ports, all at once, and prints those that do not answer.
const dialScript = `
for target; do
	timeout 10 bash -c ': <"/dev/tcp/${0%:*}/${0##*:}"' "$target" 2>/dev/null || echo "$target" &
done
wait`

// listen starts the container and waits until it listens.
func (p *portProbe) listen(ctx context.Context, image string) error {
	ip, err := netip.ParseAddr(p.Address)
	if err != nil {
		return err
	}
	config := &container.Config{
		Image: image, ExposedPorts: network.PortSet{},
		Entrypoint: []string{"erl", "-noinput", "-eval", erlang.ListenScript, "-extra"},
	}
	host := &container.HostConfig{PortBindings: network.PortMap{}}
	if !p.Listening {
		for _, number := range p.Ports {
			port := network.MustParsePort(strconv.Itoa(number))
			config.ExposedPorts[port] = struct{}{}
			host.PortBindings[port] = []network.PortBinding{{HostIP: ip, HostPort: port.Port()}}
			config.Cmd = append(config.Cmd, port.Port())
		}
	}
	if p.id, err = p.RunDetached(ctx, config, host); err != nil {
		return err
	}
	_, err = p.bash(ctx, awaitScript, config.Cmd)
	return err
}

// dial finds out which ports of the other hosts do not answer.
func (p *portProbe) dial(ctx context.Context, all []*portProbe) error {
	targets := map[string]UnreachablePort{}
	for _, other := range all {
		if other == p || other.failure != nil && !other.Listening {
			continue
		}
		for _, port := range other.Ports { // bash takes an IPv6 address without brackets
			targets[other.Address+":"+strconv.Itoa(port)] = UnreachablePort{p.Host, other.Host, port}
		}
	}
	printed, err := p.bash(ctx, dialScript, slices.Sorted(maps.Keys(targets)))
	for target := range strings.FieldsSeq(printed) {
		if missed, known := targets[target]; known {
			p.missed = append(p.missed, missed)
		}
	}
	return err
}

func (p *portProbe) bash(ctx context.Context, script string, args []string) (string, error) {
	result, err := p.Exec(ctx, p.id, append([]string{"bash", "-c", script, "warren"}, args...)...)
	if err == nil && result.ExitCode != 0 {
		err = fmt.Errorf("host %s: exit status %d: %s", p.Host, result.ExitCode, result.Output())
	}
	return result.Stdout, err
}

// close removes the container, if there is one.
func (p *portProbe) close(ctx context.Context) error {
	if p.id == "" {
		return nil
	}
	return p.Discard(ctx, p.id)
}
