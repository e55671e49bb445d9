// Package monitoring says how a stack is watched: what Prometheus reads, which alerts there are, and what
// each means. It is pure. The Pulumi program gives its files to the stack's own Prometheus, and `warren
// monitoring export` writes them for another one.
package monitoring

import (
	"cmp"
	"net"
	"net/url"
	"strconv"
	"strings"

	"warren/topology"
)

// Stack is what is watched.
type Stack struct {
	Name string
	// Network is the name of the Docker network that it is on.
	Network string
	// Username is the user of the pages of Prometheus and Alertmanager.
	Username string
	// TLS tells that the metrics of nodes and load balancers are read over TLS, and that Prometheus and
	// Alertmanager show their pages over it.
	TLS bool
	// Prefix begins the names of jobs in a Prometheus that may watch other stacks, and other things, as well.
	Prefix string
	// Queues are regular expressions of names of queues that are watched each by itself.
	Queues []string
	// Backlogs are the backlog alerts.
	Backlogs []topology.Backlog
	// Applications are the addresses of applications with metrics of their own.
	Applications []string
	// ServerName is a name or an address that all their certificates have; empty without TLS.
	ServerName string
	Nodes      []Target
	Balancers  []Target
	// Agents are those of the nodes.
	Agents []Target
	// Prometheuses and Alertmanagers are the stack's own.
	Prometheuses, Alertmanagers []Target
}

// Target is something that has metrics.
type Target struct {
	// Address is where they are, as host:port on the stack's network.
	Address string
	// Name is what the label of a target says it is: a node's host name, or a load balancer's name.
	Name string
	// Container is the name of its container.
	Container string
}

// Of returns what the stack's first own Prometheus watches.
func Of(outputs topology.Outputs) Stack { return From(outputs, outputs.LoadBalancer.Host) }

// From returns what the stack's own Prometheus on a host watches.
func From(outputs topology.Outputs, host string) Stack { return seenFrom(outputs, host, "") }

// WatchedBy is what is watched of a stack by the Prometheus that its outputs name.
func WatchedBy(outputs topology.Outputs) Stack {
	if outputs.Monitoring != nil && outputs.Monitoring.Remote != "" {
		return FromAnywhere(outputs)
	}
	return Of(outputs)
}

// FromAnywhere is what is watched of a stack by a Prometheus elsewhere: at the addresses of the stack's
// hosts, or if it has none, on its network. Such a Prometheus may be on the networks of several stacks, each
// with a rabbit1. Docker finds the right one by its name and that of its network.
func FromAnywhere(outputs topology.Outputs) Stack {
	const nowhere = "-" // no host has this name
	s := seenFrom(outputs, nowhere, "."+outputs.Network)
	s.Prefix = outputs.Network + "-"
	return s
}

// jobs are what the readings of all kinds of targets are called.
var jobs = []string{jobNodes, jobBalancers, jobAgents, jobQueues, jobApplications}

// scoped is an expression about the stack's own jobs.
func (s Stack) scoped(expr string) string {
	for _, job := range jobs {
		expr = strings.ReplaceAll(expr, `job="`+job+`"`, `job="`+s.Prefix+job+`"`)
	}
	return expr
}

// seenFrom is a stack with the addresses by which containers on one of its hosts reach it. The domain ends
// the names of containers on the same network.
func seenFrom(outputs topology.Outputs, here, domain string) Stack {
	at := func(host, name string, port int) string {
		for _, h := range outputs.Hosts {
			if h.Name == host && host != here {
				return onNetwork(h.Address, port)
			}
		}
		return onNetwork(name+domain, port)
	}
	s := Stack{
		Name: outputs.Stack, Network: outputs.Network, Username: outputs.Username,
		TLS: outputs.HasTLS(), ServerName: serverName(outputs),
	}
	if outputs.Monitoring != nil {
		s.Queues, s.Applications = outputs.Monitoring.Queues, outputs.Monitoring.Targets
		s.Backlogs = outputs.Monitoring.Backlogs
	}
	for _, m := range outputs.Monitors() {
		target := func(container, publishedURL, localAddress string) Target {
			t := Target{
				Address: localAddress, Name: strings.TrimPrefix(container, outputs.Network+"-"), Container: container,
			}
			if published, err := url.Parse(publishedURL); err == nil && m.Host != here {
				t.Address = published.Host
			}
			return t
		}
		s.Prometheuses = append(s.Prometheuses,
			target(m.Prometheus, m.PrometheusURL, onNetwork("localhost", topology.PrometheusWebPort)))
		s.Alertmanagers = append(s.Alertmanagers, target(m.Alertmanager, m.AlertmanagerURL,
			onNetwork(topology.AlertmanagerHost, topology.AlertmanagerWebPort)))
	}
	nodePort, balancerPort := topology.MetricsPorts(s.TLS)
	for _, n := range outputs.Nodes {
		s.Nodes = append(s.Nodes, Target{
			Address: at(n.Host, n.Name, nodePort), Name: n.Name, Container: n.Container,
		})
		s.Agents = append(s.Agents, Target{
			Address: at(n.Host, n.Name, topology.AgentPort), Name: n.Name, Container: n.Container,
		})
	}
	for _, b := range outputs.LoadBalancers {
		s.Balancers = append(s.Balancers, Target{
			Address: at(b.Host, topology.LoadBalancerHost, balancerPort),
			Name:    strings.TrimPrefix(b.Container, outputs.Network+"-"), Container: b.Container,
		})
	}
	return s
}

// serverName is what all certificates of a stack have: the name or the address by which clients reach it. An
// operator's own certificate need not have the host names on the network.
func serverName(outputs topology.Outputs) string {
	management, err := url.Parse(outputs.ManagementURL)
	if err != nil || !outputs.HasTLS() {
		return ""
	}
	return cmp.Or(outputs.TLSServerName, management.Hostname())
}

// quorum is the smallest number of nodes that is a majority.
func (s Stack) quorum() int { return len(s.Nodes)/2 + 1 }

func onNetwork(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }

// Exported are the files for a Prometheus and a Grafana elsewhere, by their names.
func Exported(outputs topology.Outputs) map[string]string {
	s := FromAnywhere(outputs)
	prefix := "warren-" + s.Name + "."
	files := map[string]string{
		prefix + "scrape.yml": ScrapeFile(s, prefix+"ca.pem"),
		prefix + "rules.yml":  RuleFile(s.Name, Rules(s)),
	}
	if outputs.CACertificate != "" {
		files[prefix+"ca.pem"] = outputs.CACertificate
	}
	for _, d := range Dashboards(s) {
		files[prefix+d.Name+".json"] = Grafana(s, d)
	}
	return files
}
