package topology

import (
	"net"
	"net/url"
	"strconv"
	"strings"
)

// Outputs are the outputs of a stack: everything that the Pulumi program tells the programs that work with
// the running cluster. The JSON names are the names of the stack's outputs.
type Outputs struct {
	// Stack is the name of the stack, by which its containers are labelled.
	Stack string `json:"stack"`
	// AMQPURL is the load-balanced endpoint, with the credentials of the first user in the application's files
	// who has permissions, or of the administrator if there is none. So have BalancedAMQPURLs and AMQPURLs.
	// Secret.
	AMQPURL string `json:"amqpUrl"`
	// BalancedAMQPURLs are the endpoints of all load balancers, of which AMQPURL is the first, with
	// credentials. Secret.
	BalancedAMQPURLs []string `json:"balancedAmqpUrls"`
	// AMQPURLs are the nodes' own endpoints, one per node in the order of Nodes, with credentials. Secret.
	AMQPURLs []string `json:"amqpUrls"`
	// InternalAMQPURL is the load-balanced endpoint for containers on Network, with credentials. Secret.
	InternalAMQPURL string `json:"internalAmqpUrl"`
	// ManagementURL is the base of the load-balanced management interface, without credentials.
	ManagementURL string `json:"managementUrl"`
	// ManagementURLs are those of all load balancers.
	ManagementURLs []string `json:"managementUrls"`
	// StatsURL is HAProxy's statistics page, without credentials.
	StatsURL string `json:"statsUrl"`
	// Username and Password are the administrator's. Password is secret.
	Username string `json:"username"`
	Password string `json:"password"`
	// StatsPassword is the password of the statistics page; its user is Username. Secret.
	StatsPassword string `json:"statsPassword"`
	// Network is the name of the Docker network the cluster lives in.
	Network string `json:"network"`
	// Nodes are the cluster's nodes.
	Nodes []NodeOutput `json:"nodes"`
	// ReconcileJob is the name of the container that makes the cluster consist of the stack's nodes.
	ReconcileJob string `json:"reconcileJob"`
	// LoadBalancer is the HAProxy in front of them, the first if there are several.
	LoadBalancer LoadBalancerOutput `json:"loadBalancer"`
	// LoadBalancers are all load balancers.
	LoadBalancers []LoadBalancerOutput `json:"loadBalancers"`
	// VirtualAddress is the address that one of the load balancers' hosts has at any time; empty if there is
	// none. AMQPURL, ManagementURL and StatsURL are at that address.
	VirtualAddress string `json:"virtualAddress,omitempty"`
	// Hosts are the hosts that the stack is spread over; none if it runs on one engine.
	Hosts []Host `json:"hosts,omitempty"`
	// Engine is the address of the engine that the stack runs on, if docker:host names one.
	Engine string `json:"engine,omitempty"`
	// ReconcileJobHost is the name of the host with the reconcile job; empty without hosts.
	ReconcileJobHost string `json:"reconcileJobHost,omitempty"`
	// RabbitMQSeries is the series all nodes run, such as "4.3".
	RabbitMQSeries string `json:"rabbitmqSeries"`
	// SelfTest says which features of Warren do not work with the nodes' image.
	SelfTest SelfTest `json:"selfTest"`
	// ConnectionMax is how many AMQP connections a node accepts.
	ConnectionMax int `json:"connectionMax"`
	// Version is that of the Warren which has deployed the stack.
	Version string `json:"warrenVersion"`
	// Owner identifies the state that the stack was deployed from, as LabelOwner has it.
	Owner string `json:"owner"`
	// Protected reports that the stack must not be destroyed, nor broken on purpose: warren:protect.
	Protected bool `json:"protected"`
	// Monitoring tells how to reach the Prometheus that watches the stack; nil if none does.
	Monitoring *MonitoringOutput `json:"monitoring,omitempty"`
	// CACertificate is the certificate of the authority, in PEM, by which clients recognise the stack; empty
	// without TLS. With TLS, all URLs and ports here are those with TLS.
	CACertificate string `json:"caCertificate,omitempty"`
	// TLSServerName is the name that clients expect of certificates when they connect by address; empty if that
	// is the address.
	TLSServerName string `json:"tlsServerName,omitempty"`
	// TLSNames are the names and addresses that a certificate of the operator's must be valid for.
	TLSNames []string `json:"tlsNames,omitempty"`
	// TLSLifetime is how long the certificates are valid that the stack's own CA issues.
	TLSLifetime Duration `json:"tlsLifetime,omitempty"`
	// ProtocolPorts are the ports on the hosts at which the nodes serve "mqtt", "stomp", "stream", "web_mqtt"
	// and "web_stomp", as far as their plugins run, in the order of Nodes.
	ProtocolPorts map[string][]int `json:"protocolPorts,omitempty"`
	// Application are the files with the application's topology, relative to the project's folder.
	Application []string `json:"application"`
	// InlineDefinitions reports that the Pulumi program has definitions which are in none of these files.
	InlineDefinitions bool `json:"inlineDefinitions,omitempty"`
	// Users are the application's users whose password the stack has, by name. Secret.
	Users map[string]UserOutput `json:"users"`
}

// ClusterType is Pulumi's type of the component that is a cluster. The state has its Outputs.
const ClusterType = "warren:index:Cluster"

// AddressesVariable may name a file, into which the Pulumi program writes its outputs without their secrets.
// To ask Pulumi for them would take a sixth of a deployment that has nothing to do.
const AddressesVariable = "WARREN_ADDRESSES"

// HasTLS reports whether the URLs and ports are those with TLS.
func (o Outputs) HasTLS() bool { return strings.HasPrefix(o.ManagementURL, "https:") }

// UserOutput is how one of the application's users logs in. The endpoints are those of Outputs.
type UserOutput struct {
	Password string   `json:"password"`
	AMQPURL  string   `json:"amqpUrl"`
	AMQPURLs []string `json:"amqpUrls"`
	// BalancedAMQPURLs are the endpoints of all load balancers.
	BalancedAMQPURLs []string `json:"balancedAmqpUrls"`
	InternalAMQPURL  string   `json:"internalAmqpUrl"`
}

// NodeOutput tells how to reach one node.
type NodeOutput struct {
	// Name is the host name inside the stack's network, such as "rabbit1".
	Name string `json:"name"`
	// NodeName is the Erlang node name, such as "rabbit@rabbit1".
	NodeName string `json:"nodeName"`
	// Container is the name of the Docker container.
	Container string `json:"container"`
	// JoinJob is the name of the container that makes the node a member of its cluster.
	JoinJob string `json:"joinJob"`
	// Type is "disc" or "ram".
	Type NodeType `json:"type"`
	// AMQPPort and ManagementPort are the ports published on the host.
	AMQPPort       int `json:"amqpPort"`
	ManagementPort int `json:"managementPort"`
	// Host is the name of the host that the node is on; empty if the stack runs on one engine.
	Host string `json:"host,omitempty"`
	// DataDirectory is the directory on that host with the node's data; empty if they are in its volume.
	DataDirectory string `json:"dataDirectory,omitempty"`
	// DataToken is the content of [TokenFile] in that directory. It is not a secret.
	DataToken string `json:"dataToken,omitempty"`
	// DataOnOwnDisk reports that the directory is on another file system than Docker's volumes.
	DataOnOwnDisk bool `json:"dataOnOwnDisk,omitempty"`
}

// LoadBalancerOutput tells how to reach the load balancer; its ports are those published on the host.
type LoadBalancerOutput struct {
	Container string `json:"container"`
	// Config is the name of the container that hands HAProxy its configuration.
	Config         string `json:"config"`
	AMQPPort       int    `json:"amqpPort"`
	ManagementPort int    `json:"managementPort"`
	StatsPort      int    `json:"statsPort"`
	// ProtocolPorts are those of the plugins' protocols, by the keys of [Outputs.ProtocolPorts].
	ProtocolPorts map[string]int `json:"protocolPorts,omitempty"`
	// Host is the name of the host that it is on; empty if the stack runs on one engine.
	Host string `json:"host,omitempty"`
	// Keepalived is the name of the container that gives the host the virtual address; empty without one.
	Keepalived string `json:"keepalived,omitempty"`
}

// Outputs assembles the outputs of a stack that runs cluster c. Endpoints have the administrator's
// credentials. Version, Owner, Users and CACertificate are left empty.
func (c *Cluster) Outputs(s Secrets) Outputs {
	out := Outputs{
		Stack:            c.Stack,
		Protected:        c.Protected,
		Username:         c.Username,
		Password:         s.AdminPassword,
		StatsPassword:    s.StatsPassword,
		Network:          c.NetworkName(),
		ReconcileJob:     c.ReconcileJobName(),
		ReconcileJobHost: c.ReconcileJobHostName(),
		Hosts:            c.Hosts,
		VirtualAddress:   c.VirtualAddress,
		RabbitMQSeries:   c.Series.String(),
		ConnectionMax:    c.ConnectionMax,
		Application:      append([]string{}, c.Application...),
		Monitoring:       c.MonitoringOutput(),
		Users:            map[string]UserOutput{},
		ProtocolPorts:    c.protocolPorts(),
	}
	if c.HasTLS() {
		out.TLSNames, out.TLSLifetime = c.ServerNames(), c.TLSLifetime
	}
	if c.HasTLS() && len(c.TLSNames) > 0 {
		out.TLSServerName = c.TLSNames[0]
	}
	for _, b := range c.Balancers() {
		out.ManagementURLs = append(out.ManagementURLs,
			c.httpURL(c.hostPort(b.Host, c.balancedManagementPort()), ""))
		balancer := LoadBalancerOutput{
			Container:      b.ContainerName(),
			Config:         b.ConfigJobName(),
			AMQPPort:       c.balancedAMQPPort(),
			ManagementPort: c.balancedManagementPort(),
			StatsPort:      c.clientPort(c.Ports.Stats),
			Host:           b.Host,
		}
		for _, p := range c.Protocols() {
			if balancer.ProtocolPorts == nil {
				balancer.ProtocolPorts = map[string]int{}
			}
			balancer.ProtocolPorts[p.Key] = c.clientPort(p.Outside)
		}
		if c.VirtualAddress != "" {
			balancer.Keepalived = b.KeepalivedContainerName()
		}
		out.LoadBalancers = append(out.LoadBalancers, balancer)
	}
	out.LoadBalancer = out.LoadBalancers[0]
	out = out.as(c.UserOutput(c.Username, s.AdminPassword, DefaultVirtualHost))
	out.ManagementURL = c.httpURL(c.balanced(c.balancedManagementPort()), "")
	out.StatsURL = c.httpURL(c.balanced(c.clientPort(c.Ports.Stats)), StatsPath)
	for _, n := range c.Nodes {
		out.Nodes = append(out.Nodes, NodeOutput{
			Name:           n.Name,
			NodeName:       n.NodeName(),
			Container:      c.ContainerName(n),
			JoinJob:        c.JoinJobName(n),
			Type:           n.Type,
			AMQPPort:       c.clientPort(n.AMQPPort),
			ManagementPort: c.clientPort(n.ManagementPort),
			Host:           n.Host,
			DataDirectory:  c.DataDirectoryOf(n),
		})
	}
	return out
}

// Redacted returns the outputs without their secrets.
func (o Outputs) Redacted() Outputs {
	o.Password, o.StatsPassword, o.Users = "", "", nil
	return o.withEndpoints(func(u *url.URL) { u.User = url.UserPassword(u.User.Username(), "xxxxx") })
}

// AsUser returns the outputs with endpoints of one of Users.
func (o Outputs) AsUser(name string) Outputs { return o.as(o.Users[name]) }

func (o Outputs) as(user UserOutput) Outputs {
	o.AMQPURL, o.AMQPURLs, o.BalancedAMQPURLs = user.AMQPURL, user.AMQPURLs, user.BalancedAMQPURLs
	o.InternalAMQPURL = user.InternalAMQPURL
	return o
}

// AsAdministrator returns the outputs with endpoints of the administrator, who may do everything in the
// virtual host "/".
func (o Outputs) AsAdministrator() Outputs {
	return o.withEndpoints(func(u *url.URL) {
		u.User = url.UserPassword(o.Username, o.Password)
		u.Path, u.RawPath = "/"+DefaultVirtualHost, "/"+url.PathEscape(DefaultVirtualHost)
	})
}

// withEndpoints returns the outputs with a change to each AMQP endpoint.
func (o Outputs) withEndpoints(change func(*url.URL)) Outputs {
	one := func(endpoint string) string {
		u, err := url.Parse(endpoint)
		if err != nil || endpoint == "" {
			return endpoint // whoever connects to it says so
		}
		change(u)
		return u.String()
	}
	all := func(endpoints []string) []string {
		var changed []string
		for _, endpoint := range endpoints {
			changed = append(changed, one(endpoint))
		}
		return changed
	}
	o.AMQPURL, o.AMQPURLs, o.BalancedAMQPURLs = one(o.AMQPURL), all(o.AMQPURLs), all(o.BalancedAMQPURLs)
	o.InternalAMQPURL = one(o.InternalAMQPURL)
	return o
}

// UserOutput tells how a user logs in with a password, to work in a virtual host.
func (c *Cluster) UserOutput(name, password, vhost string) UserOutput {
	at := func(address string) string { return c.amqpURI(name, password, address, vhost) }
	out := UserOutput{Password: password, AMQPURL: at(c.balanced(c.balancedAMQPPort()))}
	inside := AMQPPort
	if c.HasTLS() {
		inside = AMQPTLSPort
	}
	out.InternalAMQPURL = at(net.JoinHostPort(LoadBalancerHost, strconv.Itoa(inside)))
	for _, n := range c.Nodes {
		out.AMQPURLs = append(out.AMQPURLs, at(c.hostPort(n.Host, c.clientPort(n.AMQPPort))))
	}
	for _, b := range c.Balancers() {
		out.BalancedAMQPURLs = append(out.BalancedAMQPURLs,
			at(c.hostPort(b.Host, c.balancedAMQPPort())))
	}
	return out
}

// amqpURI is the URI of a virtual host. The AMQP URI specification writes "/" as %2F, because a path of "/"
// alone names the virtual host "".
func (c *Cluster) amqpURI(user, password, address, vhost string) string {
	u := url.URL{
		Scheme:  c.scheme("amqp"),
		User:    url.UserPassword(user, password),
		Host:    address,
		Path:    "/" + vhost,
		RawPath: "/" + url.PathEscape(vhost),
	}
	return u.String()
}

func (c *Cluster) httpURL(address, path string) string {
	u := url.URL{Scheme: c.scheme("http"), Host: address, Path: path}
	return u.String()
}

// balanced is where a port of the load balancers is reached.
func (c *Cluster) balanced(port int) string {
	return net.JoinHostPort(c.balancedAddress(), strconv.Itoa(port))
}

// hostPort is where a port published on a host is reached: from the host itself, on the loopback interface
// when it is published on all of them.
func (c *Cluster) hostPort(host string, port int) string {
	return net.JoinHostPort(c.connectAddress(host), strconv.Itoa(port))
}
