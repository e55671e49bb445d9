package cluster

import (
	"net"
	"strconv"

	"warren/internal/engine"
	"warren/topology"
)

// hostsOf are the hosts of a stack. One that runs on a single engine has a host without a name.
func hostsOf(outputs topology.Outputs) []topology.Host {
	if len(outputs.Hosts) == 0 {
		return []topology.Host{{Engine: outputs.Engine}}
	}
	return outputs.Hosts
}

// places are the hosts of a stack's containers, by the containers' names.
func places(outputs topology.Outputs) map[string]string {
	places := map[string]string{}
	add := func(host string, containers ...string) {
		for _, name := range containers {
			places[name] = host
		}
	}
	add(outputs.ReconcileJobHost, outputs.ReconcileJob)
	for _, n := range outputs.Nodes {
		add(n.Host, n.Container, n.JoinJob)
	}
	for _, b := range outputs.LoadBalancers {
		add(b.Host, b.Container, b.Config, b.Keepalived)
	}
	for _, m := range outputs.Monitors() {
		add(m.Host, m.Containers()...)
	}
	delete(places, "") // what the stack has not
	return places
}

// EngineOptions are the options with which the command docker reaches the engines of the stack's containers,
// by the containers' names. An engine that the environment names needs none.
func (c *Cluster) EngineOptions() map[string][]string {
	options := map[string][]string{}
	for name, host := range c.places {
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

// DockerOf returns the client of the Docker engine that has a container of the stack.
func (c *Cluster) DockerOf(containerName string) *engine.Client {
	return c.engines.On(c.places[containerName])
}

// Engines returns the clients of all the stack's Docker engines.
func (c *Cluster) Engines() engine.Group { return c.engines }

// DockerOn returns the client of the Docker engine of a host.
func (c *Cluster) DockerOn(host string) *engine.Client { return c.engines.On(host) }

// LoadBalancers are the stack's load balancers.
func (c *Cluster) LoadBalancers() []topology.LoadBalancerOutput { return c.outputs.LoadBalancers }

// address is where a port that is published on a host is reached.
func (c *Cluster) address(host string, port int) string {
	address := c.host
	for _, h := range c.outputs.Hosts {
		if h.Name == host {
			address = h.Address
		}
	}
	return net.JoinHostPort(address, strconv.Itoa(port))
}
