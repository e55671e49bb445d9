package cluster

import (
	"net"
	"strconv"

	"warren/internal/engine"
	"warren/topology"
)

// hostsOf returns the hosts of a stack. A stack on a single Docker engine has one unnamed host.
func hostsOf(outputs topology.Outputs) []topology.Host {
	if len(outputs.Hosts) == 0 {
		return []topology.Host{{Engine: outputs.Engine}}
	}
	return outputs.Hosts
}

// hostsByContainer maps the name of each of the stack's containers to the name of its host.
func hostsByContainer(outputs topology.Outputs) map[string]string {
	hosts := map[string]string{}
	add := func(host string, containers ...string) {
		for _, name := range containers {
			hosts[name] = host
		}
	}
	add(outputs.ReconcileJobHost, outputs.ReconcileJob)
	for _, n := range outputs.Nodes {
		add(n.Host, n.Container, n.JoinJob)
	}
	for _, b := range outputs.LoadBalancers {
		add(b.Host, b.Container, b.ConfigJob, b.Keepalived)
	}
	for _, m := range outputs.Monitors() {
		add(m.Host, m.Containers()...)
	}
	delete(hosts, "") // Containers that the stack does not use have an empty name.
	return hosts
}

// EngineOptions maps each container name to the docker CLI options that select the container's engine. It
// omits a container if the stack does not specify its engine, in which case the docker CLI uses its
// default, such as DOCKER_HOST.
func (c *Cluster) EngineOptions() map[string][]string {
	options := map[string][]string{}
	for name, host := range c.containerHosts {
		for _, h := range hostsOf(c.outputs) {
			if h.Name != host || h.Engine == "" {
				continue
			}
			options[name] = []string{"-H", h.Engine}
			if h.CertPath != "" {
				options[name] = append(options[name], "--tlsverify", "--tlscacert="+h.CertPath+"/ca.pem",
					"--tlscert="+h.CertPath+"/cert.pem", "--tlskey="+h.CertPath+"/key.pem")
			}
		}
	}
	return options
}

// DockerOf returns the client of the Docker engine that runs the named container.
func (c *Cluster) DockerOf(containerName string) *engine.Client {
	return c.engines.On(c.containerHosts[containerName])
}

// Engines returns the clients of all the stack's Docker engines.
func (c *Cluster) Engines() engine.Group { return c.engines }

// DockerOn returns the client of the Docker engine of a host.
func (c *Cluster) DockerOn(host string) *engine.Client { return c.engines.On(host) }

// LoadBalancers returns the stack's load balancers.
func (c *Cluster) LoadBalancers() []topology.LoadBalancerOutput { return c.outputs.LoadBalancers }

// address returns the network address of a port that is published on the named host. A stack on a single
// Docker engine has no named hosts, and uses c.host, which is an IP address or a DNS name.
func (c *Cluster) address(host string, port int) string {
	address := c.host
	for _, h := range c.outputs.Hosts {
		if h.Name == host {
			address = h.Address
		}
	}
	return net.JoinHostPort(address, strconv.Itoa(port))
}
