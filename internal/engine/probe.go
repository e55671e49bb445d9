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
	"warren/topology"
)

// Probe runs a command in a temporary container that has the given files and no network. It is used to find
// out things that the engine's API does not report.
func (c *Client) Probe(ctx context.Context, image string, command []string, files ...File) (Result, error) {
	return c.Run(ctx, &container.Config{Image: image, Entrypoint: command},
		&container.HostConfig{NetworkMode: network.NetworkNone}, files...)
}

// OpenFileLimit returns the open file limit that a container gets when it requests the wanted limit. The
// result is lower than wanted if the engine has a lower limit that it cannot raise.
func (c *Client) OpenFileLimit(ctx context.Context, image string, wanted int) (int, error) {
	config := &container.Config{Image: image, Entrypoint: []string{"sh", "-c", "ulimit -Hn"}}
	hostConfig := &container.HostConfig{NetworkMode: network.NetworkNone}
	hostConfig.Ulimits = []*container.Ulimit{{Name: "nofile", Soft: int64(wanted), Hard: int64(wanted)}}
	result, err := c.Run(ctx, config, hostConfig)
	if err != nil && strings.Contains(err.Error(), "rlimit") {
		hostConfig.Ulimits = nil
		result, err = c.Run(ctx, config, hostConfig)
	}
	if err != nil {
		return 0, err
	}
	if result.Output() == "unlimited" {
		return wanted, nil
	}
	granted, err := strconv.Atoi(result.Output())
	if err != nil {
		return 0, fmt.Errorf("parsing the open file limit of a container: %w", err)
	}
	return min(granted, wanted), nil
}

// FreeDisk returns the number of free bytes in a directory on the engine's machine. If directory is empty,
// it measures the disk on which the engine stores its volumes.
func (c *Client) FreeDisk(ctx context.Context, image, directory string) (int64, error) {
	// Measure a mounted volume instead of the container's root file system, which can be on a different disk,
	// for example with the containerd image store.
	probeMount := mount.Mount{Type: mount.TypeVolume, Target: "/probe"}
	if directory != "" {
		probeMount.Type = mount.TypeBind
		probeMount.Source = directory
	}
	// The command prints the number of free blocks, and their size.
	command := []string{"stat", "-f", "-c", "%a %S", probeMount.Target}
	result, err := c.Run(ctx,
		&container.Config{Image: image, Entrypoint: command},
		&container.HostConfig{NetworkMode: network.NetworkNone, Mounts: []mount.Mount{probeMount}})
	if err != nil {
		return 0, err
	}
	var blocks, blockSize int64
	if _, err := fmt.Sscan(result.Output(), &blocks, &blockSize); err != nil {
		return 0, fmt.Errorf("parsing the free disk space from %q: %w", result.Output(), err)
	}
	return blocks * blockSize, nil
}

// HasAddress reports whether the given IP address belongs to the engine's machine, so that the engine can
// publish container ports on it.
func (c *Client) HasAddress(ctx context.Context, image, address string) (bool, error) {
	ip, err := netip.ParseAddr(address)
	if err != nil {
		return false, err
	}
	// Any container port will do. The engine chooses the host port, and fails to bind it if the machine does
	// not have the address.
	port := network.MustParsePort("1/tcp")
	_, err = c.Run(ctx,
		&container.Config{Image: image, Entrypoint: []string{"true"}, ExposedPorts: network.PortSet{port: {}}},
		&container.HostConfig{PortBindings: network.PortMap{port: {{HostIP: ip}}}})
	if err != nil && strings.Contains(err.Error(), "cannot assign requested address") {
		return false, nil
	}
	return err == nil, err
}

// AllowsNonlocalBind reports whether the engine's machine lets it publish ports on an IPv4 address that the
// machine does not have at the moment.
func (c *Client) AllowsNonlocalBind(ctx context.Context, image string) (bool, error) {
	result, err := c.Run(ctx,
		&container.Config{Image: image, Entrypoint: []string{"cat", "/proc/sys/net/ipv4/ip_nonlocal_bind"}},
		&container.HostConfig{NetworkMode: network.NetworkHost, CapDrop: []string{"ALL"}})
	if err != nil {
		return false, err
	}
	allows, err := strconv.ParseBool(result.Output())
	if err != nil {
		return false, fmt.Errorf("reading net.ipv4.ip_nonlocal_bind: %w", err)
	}
	return allows, nil
}

// CheckHostNetwork returns an error unless a container with `--network host` joins the network that has the
// given IP address. Call it before such a container changes that network. [Client.HasAddress] does not prove
// this, because ports are published in dockerd's network namespace, but the container may join containerd's.
// The engine must have [topology.NetworkToolsImage].
func (c *Client) CheckHostNetwork(ctx context.Context, address string) error {
	command := []string{"ip", "-oneline", "address", "show", "to", address}
	result, err := c.Run(ctx,
		&container.Config{Image: topology.NetworkToolsImage, Entrypoint: command},
		&container.HostConfig{NetworkMode: network.NetworkHost, CapDrop: []string{"ALL"}})
	switch {
	case err != nil:
		return fmt.Errorf("listing the host's addresses: %w", err)
	case result.ExitCode != 0:
		return fmt.Errorf("listing the host's addresses: exit status %d: %s", result.ExitCode, result.Output())
	case strings.TrimSpace(result.Stdout) == "":
		return fmt.Errorf("refusing to change the network of another machine: a container with `--network host` "+
			"does not have the address %s. Check the host's engine and address. If the host is simulated, restart "+
			"it with `warren-lab hosts off` and `warren-lab hosts on`", address)
	}
	return nil
}

// portTestTimeout limits the whole of [UnreachablePorts]. If a firewall silently drops connections,
// dialScript spends 10 seconds of this time waiting for them.
const portTestTimeout = time.Minute

// HostPorts describes a host and the ports on it that the other hosts must be able to reach.
type HostPorts struct {
	*Client
	// Address is the IP address at which the other hosts reach the ports.
	Address string
	Ports   []int
	// Listening is true if a service is already listening on the ports. Otherwise the test opens them itself.
	Listening bool
}

// UnreachablePort is a port on host To that cannot be reached from host From.
type UnreachablePort struct {
	From, To string
	Port     int
}

// UnreachablePorts tests whether the hosts can reach each other's ports. It returns the ports that cannot
// be reached, and the names of the hosts from which the test ran. The test has to run in containers,
// because ports that Docker publishes bypass the host's own firewall rules, so a test outside of Docker
// could give a different result. Each host therefore gets a temporary container from the given image, which
// must contain bash and Erlang. If that container fails to start, the host is skipped and is named in the
// error.
func UnreachablePorts(
	ctx context.Context, hosts []HostPorts, image string,
) (unreachable []UnreachablePort, testedHosts []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, portTestTimeout)
	defer cancel()
	probes := make([]*portProbe, len(hosts))
	for i, host := range hosts {
		probes[i] = &portProbe{HostPorts: host}
	}
	// Each probe records its own error.
	_ = parallel.Each(probes, func(p *portProbe) error {
		p.listenErr = p.listen(ctx, image)
		return nil
	})
	defer func() {
		err = errors.Join(err, parallel.Each(probes, (*portProbe).close))
	}()

	started := slices.DeleteFunc(slices.Clone(probes), func(p *portProbe) bool { return p.listenErr != nil })
	err = parallel.Each(started, func(p *portProbe) error { return p.dial(ctx, probes) })
	for _, p := range started {
		unreachable = append(unreachable, p.unreachable...)
		testedHosts = append(testedHosts, p.Host)
	}
	for _, p := range probes {
		if p.listenErr != nil {
			err = errors.Join(err, fmt.Errorf("host %s: %w", p.Host, p.listenErr))
		}
	}
	return unreachable, testedHosts, err
}

// portProbe runs the port test on one host.
type portProbe struct {
	HostPorts

	// containerID is the ID of the probe's container. It is empty if the container has not started.
	containerID string
	// release removes the container.
	release func() error
	// listenErr is the error with which the container failed to start or to listen.
	listenErr error
	// unreachable lists the ports of other hosts that this host cannot reach.
	unreachable []UnreachablePort
}

// listenScript starts the Erlang script in its first argument, and waits until the ports in its other
// arguments accept connections inside the container. It fails with Erlang's output if Erlang exits.
const listenScript = `
script=$1
shift
erl ` + topology.SmallVMArgs + ` -noinput -eval "$script" -extra "$@" >/tmp/listen.log 2>&1 &
for port; do
	until (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do
		kill -0 $! 2>/dev/null || { cat /tmp/listen.log; exit 1; }
		sleep 0.1
	done
done`

// dialScript connects to all the address:port pairs in its arguments concurrently, and prints the pairs
// that do not accept the connection.
const dialScript = `
for target; do
	timeout 10 bash -c ': <"/dev/tcp/${0%:*}/${0##*:}"' "$target" 2>/dev/null || echo "$target" &
done
wait`

// listen starts the probe's container and waits until it accepts connections.
func (p *portProbe) listen(ctx context.Context, image string) error {
	ip, err := netip.ParseAddr(p.Address)
	if err != nil {
		return err
	}
	config := &container.Config{Image: image, ExposedPorts: network.PortSet{}}
	hostConfig := &container.HostConfig{PortBindings: network.PortMap{}}
	var ports []string
	if !p.Listening {
		for _, number := range p.Ports {
			port := network.MustParsePort(strconv.Itoa(number))
			config.ExposedPorts[port] = struct{}{}
			hostConfig.PortBindings[port] = []network.PortBinding{{HostIP: ip, HostPort: port.Port()}}
			ports = append(ports, port.Port())
		}
	}
	// The container is tethered, because it would otherwise keep the ports if this process is killed.
	p.containerID, p.release, err = p.RunTethered(ctx, config, hostConfig)
	if err != nil {
		return err
	}
	if p.Listening {
		return nil
	}
	_, err = p.runScript(ctx, listenScript, append([]string{erlang.ListenScript}, ports...))
	return err
}

// dial records the ports of the other hosts that do not accept connections from this host.
func (p *portProbe) dial(ctx context.Context, all []*portProbe) error {
	targets := map[string]UnreachablePort{}
	for _, other := range all {
		// Skip this host itself, and any host on which nothing listens because its container failed.
		if other == p || other.listenErr != nil && !other.Listening {
			continue
		}
		// Bash expects an IPv6 address without brackets.
		for _, port := range other.Ports {
			targets[other.Address+":"+strconv.Itoa(port)] = UnreachablePort{p.Host, other.Host, port}
		}
	}
	output, err := p.runScript(ctx, dialScript, slices.Sorted(maps.Keys(targets)))
	for target := range strings.FieldsSeq(output) {
		if port, known := targets[target]; known {
			p.unreachable = append(p.unreachable, port)
		}
	}
	return err
}

// runScript runs a bash script in the probe's container and returns its standard output.
func (p *portProbe) runScript(ctx context.Context, script string, args []string) (string, error) {
	// "warren" only fills $0, so that args start at $1.
	result, err := p.Exec(ctx, p.containerID, append([]string{"bash", "-c", script, "warren"}, args...)...)
	if err == nil && result.ExitCode != 0 {
		err = fmt.Errorf("host %s: exit status %d: %s", p.Host, result.ExitCode, result.Output())
	}
	return result.Stdout, err
}

// close removes the probe's container, if it was created.
func (p *portProbe) close() error {
	if p.containerID == "" {
		return nil
	}
	return p.release()
}
