package stackconfig

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/topology"
	"warren/topology/render"
)

// Whatever node names New accepts, the stack must not have two hosts, two containers, two volumes or two
// HAProxy servers with the same name, and all host names must be valid.
func TestAcceptedNamesNeverCollide(t *testing.T) {
	nameGenerator := rapid.OneOf(
		// Warren derives other names by adding suffixes to a node's name. The first pattern often yields a pair
		// such as "a" and "a-join", which could collide. The others yield ordinary names, names that Warren
		// itself uses, and names near the length limit of a host name.
		rapid.StringMatching(`(a|b)(-(join|minority))?`),
		rapid.StringMatching(`[a-z]([a-z0-9-]{0,4}[a-z0-9])?`),
		rapid.StringMatching(`(a|haproxy|reconcile|localhost)(-(join|data|minority|config))?`),
		rapid.StringMatching(`[a-z]{50,64}`),
	)
	rapid.Check(t, func(t *rapid.T) {
		var config topology.Config
		for _, n := range rapid.SliceOfNDistinct(nameGenerator, 3, 5, rapid.ID).Draw(t, "names") {
			config.Nodes.List = append(config.Nodes.List, topology.Node{Name: n})
		}
		c, err := New("dev", config)
		if err != nil {
			return
		}
		hosts := []string{topology.LoadBalancerHost, topology.ReconcileJobHost, "localhost"}
		balancer := c.Balancers()[0]
		containers := []string{
			balancer.ContainerName(), balancer.ConfigJobName(), c.ReconcileJobName(),
		}
		volumes := []string{balancer.VolumeName()}
		for _, n := range c.Nodes {
			hosts = append(hosts, n.Name, topology.JoinJobHost(n))
			containers = append(containers, c.ContainerName(n), c.JoinJobName(n))
			volumes = append(volumes, c.VolumeName(n))
		}
		for _, names := range [][]string{hosts, containers, volumes, haproxyServerNames(c)} {
			seen := map[string]bool{}
			for _, n := range names {
				require.False(t, seen[n], "%s appears twice in %q", n, names)
				seen[n] = true
			}
		}
		for _, host := range hosts {
			require.Regexp(t, `^[a-z][a-z0-9-]{0,62}$`, host)
		}
	})
}

// haproxyServerNames returns the names of the servers in haproxy.cfg's section for AMQP.
func haproxyServerNames(c *topology.Cluster) []string {
	section := regexp.MustCompile(`(?s)listen amqp\n.*?\nbackend `).FindString(
		render.HAProxyConf(c.Balancers()[0], sampleSecrets))
	var names []string
	for _, m := range regexp.MustCompile(`(?m)^    server (\S+)`).FindAllStringSubmatch(section, -1) {
		names = append(names, m[1])
	}
	return names
}
