package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// hostPort is a port that the stack publishes on the host.
type hostPort struct {
	// address is where it is published.
	address string
	number  int
	use     string
	// forHosts reports that other hosts of the stack use it.
	forHosts bool
}

func hostPorts(cluster *topology.Cluster, host string) []hostPort {
	own := cluster.PublishAddress(host)
	var ports []hostPort
	for _, n := range cluster.Nodes {
		if n.Host != host {
			continue
		}
		for _, p := range cluster.ClientPorts(n) {
			ports = append(ports, hostPort{own, p.Outside, n.Name + ", " + p.Use, true})
		}
		if host != "" {
			for _, port := range cluster.HostPorts() {
				ports = append(ports, hostPort{own, port, n.Name + ", for its peers", true})
			}
		}
	}
	for _, balancer := range balancersOn(cluster, host) {
		for _, p := range balancer.Ports() {
			ports = append(ports, hostPort{p.Address, p.Outside, "load balancer, " + p.Use, p.ForHosts})
		}
	}
	if monitor, found := cluster.MonitorOn(host); found {
		hasPeers := len(monitor.Peers()) > 0
		ports = append(ports, hostPort{own, cluster.Ports.Prometheus, "Prometheus", hasPeers},
			hostPort{own, cluster.Ports.Alertmanager, "Alertmanager", hasPeers})
		if hasPeers {
			ports = append(ports, hostPort{own, topology.AlertmanagerClusterPort, "Alertmanager, for its peer", true})
		}
		if monitor.HasGrafana() {
			ports = append(ports, hostPort{own, cluster.Ports.Grafana, "Grafana", false})
		}
	}
	return ports
}

// portProblems finds ports of the stack that something else uses. Ports of the stack's own containers are
// free for it, whether these run or not: a container that is restarting has its ports although no list shows
// them.
func portProblems(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, host string,
) ([]string, error) {
	address := cluster.PublishAddress(host)
	containers, err := docker.Running(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("list the engine's containers: %w", err)
	}
	own, err := ownPorts(ctx, docker, cluster)
	if err != nil {
		return nil, err
	}
	ports, listens := hostPorts(cluster, host), map[int]bool{}
	if host != "" {
		listens = listening(ctx, address, ports)
	}
	var problems []string
	for _, port := range ports {
		remedy := "stop it, or choose other warren:ports"
		switch {
		case host != "" && port.address == address:
			remedy = "stop it, or give the host another address"
		case port.number == topology.BalancerMetricsPort: // on the loopback address of every host
			remedy = "stop it"
		}
		holder, found := publisher(containers, port.address, port.number)
		switch {
		case found && holder.Labels[topology.LabelStack] == cluster.Stack:
		case !found && own[port.number]:
		case found:
			problems = append(problems, fmt.Sprintf("port %d (%s) belongs to the container %s: %s",
				port.number, port.use, strings.TrimPrefix(holder.Names[0], "/"), remedy))
		case host != "":
			if listens[port.number] {
				problems = append(problems, fmt.Sprintf("port %d (%s) is used at %s by a process outside Docker: %s",
					port.number, port.use, address, remedy))
			}
		case docker.IsLocal():
			if err := listen(ctx, address, port.number); err != nil {
				problems = append(problems, fmt.Sprintf("port %d (%s) can't be used: %v", port.number, port.use, err))
			}
		}
	}
	return problems, nil
}

// ownPorts returns the ports that the stack's own containers are configured to publish.
func ownPorts(ctx context.Context, docker *engine.Client, cluster *topology.Cluster) (map[int]bool, error) {
	containers, err := docker.Containers(ctx, engine.OfStack(cluster.Stack))
	if err != nil {
		return nil, fmt.Errorf("list the containers of stack %s: %w", cluster.Stack, err)
	}
	own := map[int]bool{}
	for _, c := range containers {
		details, err := docker.Inspect(ctx, c.ID)
		if err != nil || details.HostConfig == nil {
			continue // it has just been removed
		}
		for _, bindings := range details.HostConfig.PortBindings {
			for _, b := range bindings {
				if port, err := strconv.Atoi(b.HostPort); err == nil {
					own[port] = true
				}
			}
		}
	}
	return own, nil
}

// listening returns the ports of another host at which something listens. They are tried at the same time: a
// packet filter may let each attempt wait until it is given up. What is only bound there, or does not answer
// in time, is found when the container starts.
func listening(ctx context.Context, address string, ports []hostPort) map[int]bool {
	var mu sync.Mutex // guards found
	found := map[int]bool{}
	_ = parallel.Each(ports, func(port hostPort) error { // a port that does not answer is no failure
		if accepts(ctx, "tcp", net.JoinHostPort(address, strconv.Itoa(port.number)), answerTimeout) {
			mu.Lock()
			defer mu.Unlock()
			found[port.number] = true
		}
		return nil
	})
	return found
}

// accepts reports whether something accepts a connection at an address in time.
func accepts(ctx context.Context, network, address string, timeout time.Duration) bool {
	c, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, address)
	if err == nil {
		_ = c.Close() // it was only to see whether there is one
	}
	return err == nil
}

// answerTimeout bounds the wait for a connection to a port that is probably closed.
const answerTimeout = time.Second

// publisher finds the container that publishes a port at an address or at all addresses.
func publisher(containers []container.Summary, address string, port int) (container.Summary, bool) {
	wanted := net.ParseIP(address)
	for _, c := range containers {
		for _, p := range c.Ports {
			has := net.IP(p.IP.AsSlice())
			overlap := has.Equal(wanted) || has.IsUnspecified() || wanted.IsUnspecified()
			if int(p.PublicPort) == port && overlap {
				return c, true
			}
		}
	}
	return container.Summary{}, false
}

// listen tells what keeps a process from listening on a port of this machine.
func listen(ctx context.Context, address string, port int) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(address, strconv.Itoa(port)))
	switch {
	case err == nil:
		return l.Close()
	case errors.Is(err, syscall.EADDRINUSE):
		return errors.New("another process listens there (`ss -ltnp` shows which): stop it, or choose other " +
			"warren:ports")
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("this machine has no address %s: correct warren:bindAddress", address)
	case errors.Is(err, syscall.EACCES):
		return nil // a privileged port: the engine may use it although we may not
	default:
		return err
	}
}
