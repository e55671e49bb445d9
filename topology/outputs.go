package topology

import (
	"net"
	"net/url"
	"path"
	"strconv"
	"strings"
)

// Outputs contains the stack outputs. They are the only information that the Pulumi program passes to the
// commands that operate on the running cluster. The JSON keys are the names of the outputs.
type Outputs struct {
	// Stack is the name of the stack. Its containers are labelled with this name.
	Stack string `json:"stack"`
	// Organization is the stack's organization in Pulumi Cloud. It is empty with a self-managed backend.
	Organization string `json:"organization,omitempty"`
	// AMQPURL is the load-balanced endpoint. Like BalancedAMQPURLs and AMQPURLs, it includes the credentials
	// of the first user in the definitions files who has permissions and is no administrator, or of
	// [DefaultUsername] if there is no such user. It is secret.
	AMQPURL string `json:"amqpUrl"`
	// BalancedAMQPURLs lists the endpoints of all load balancers, including credentials. Without a virtual
	// address, the first entry equals AMQPURL. The list is secret.
	BalancedAMQPURLs []string `json:"balancedAmqpUrls"`
	// AMQPURLs lists the direct endpoints of the nodes in the order of Nodes, including credentials. It is
	// secret.
	AMQPURLs []string `json:"amqpUrls"`
	// InternalAMQPURL is the load-balanced endpoint for containers on Network, including credentials. It is
	// secret.
	InternalAMQPURL string `json:"internalAmqpUrl"`
	// ManagementURL is the base URL of the load-balanced management UI and API, without credentials.
	ManagementURL string `json:"managementUrl"`
	// ManagementURLs lists the management URL of each load balancer.
	ManagementURLs []string `json:"managementUrls"`
	// StatsURL is HAProxy's statistics page, without credentials.
	StatsURL string `json:"statsUrl"`
	// Username and Password are the administrator's credentials. Password is secret.
	Username string `json:"username"`
	Password string `json:"password"`
	// StatsPassword is the password for Username on the statistics page. It is secret.
	StatsPassword string `json:"statsPassword"`
	// Network is the name of the cluster's Docker network.
	Network string `json:"network"`
	// Nodes are the cluster's nodes.
	Nodes []NodeOutput `json:"nodes"`
	// ReconcileJob is the name of the container that brings the running cluster in line with the
	// configuration.
	ReconcileJob string `json:"reconcileJob"`
	// LoadBalancer is the first entry of LoadBalancers.
	LoadBalancer LoadBalancerOutput `json:"loadBalancer"`
	// LoadBalancers are all load balancers.
	LoadBalancers []LoadBalancerOutput `json:"loadBalancers"`
	// VirtualAddress is the address that moves between the load balancer hosts, or empty if there is none. If
	// it is set, AMQPURL, ManagementURL and StatsURL use it.
	VirtualAddress string `json:"virtualAddress,omitempty"`
	// Hosts lists the hosts of a multi-host stack. It is empty if the stack runs on a single Docker engine.
	Hosts []Host `json:"hosts,omitempty"`
	// Engine is the address of the stack's Docker engine if docker:host is set.
	Engine string `json:"engine,omitempty"`
	// ReconcileJobHost is the name of the host that runs the reconcile job. It is empty if Hosts is empty.
	ReconcileJobHost string `json:"reconcileJobHost,omitempty"`
	// RabbitMQSeries is the series all nodes run, such as "4.3".
	RabbitMQSeries string `json:"rabbitmqSeries"`
	// SelfTest records which of Warren's features do not work with the nodes' image.
	SelfTest SelfTest `json:"selfTest"`
	// ConnectionMax is how many AMQP connections a node accepts.
	ConnectionMax int `json:"connectionMax"`
	// Version is the version of Warren that deployed the stack.
	Version string `json:"warrenVersion"`
	// Owner identifies the Pulumi state that the stack was deployed from. It is the value of [LabelOwner].
	Owner string `json:"owner"`
	// Protected is the value of warren:protect. A protected stack must not be destroyed or have faults
	// injected.
	Protected bool `json:"protected"`
	// AutoRepair is the value of warren:autoRepair. If it is false, the agents report problems, but do not
	// repair them.
	AutoRepair bool `json:"autoRepair"`
	// FailureDetection is the value of warren:failureDetection.
	FailureDetection FailureDetection `json:"failureDetection"`
	// Monitoring describes how to reach the stack's Prometheus. It is nil if monitoring is disabled.
	Monitoring *MonitoringOutput `json:"monitoring,omitempty"`
	// TLS is the value of warren:tls. It is empty in the outputs of Warren 0.1.0.
	TLS TLS `json:"tls,omitempty"`
	// CACertificate is the PEM-encoded CA certificate that clients use to verify the stack. It is empty
	// without TLS. With TLS, all URLs and ports in the outputs refer to the TLS listeners.
	CACertificate string `json:"caCertificate,omitempty"`
	// TLSServerName is the name that clients should expect in the certificate when they connect to an IP
	// address. If it is empty, they should expect the address itself.
	TLSServerName string `json:"tlsServerName,omitempty"`
	// TLSNames lists the names and addresses that a custom certificate must be valid for.
	TLSNames []string `json:"tlsNames,omitempty"`
	// TLSLifetime is the validity period of the certificates that the stack's own CA issues.
	TLSLifetime Duration `json:"tlsLifetime,omitempty"`
	// ProtocolPorts maps each enabled plugin protocol ("mqtt", "stomp", "stream", "web_mqtt" or "web_stomp")
	// to the nodes' published ports, in the order of Nodes.
	ProtocolPorts map[string][]int `json:"protocolPorts,omitempty"`
	// Application lists the definitions files, relative to the project directory. It is the value of
	// warren:application.
	Application []string `json:"application"`
	// InlineDefinitions reports whether the Pulumi program declares definitions in addition to these files.
	InlineDefinitions bool `json:"inlineDefinitions,omitempty"`
	// Users contains the application users whose passwords are known to the stack, by name. It is secret.
	Users map[string]UserOutput `json:"users"`
}

// ClusterType is the Pulumi type token of the cluster component. The component's [Outputs] are stored in
// the state.
const ClusterType = "warren:index:Cluster"

// These are the Pulumi type tokens of a cluster's child components.
const (
	NodeComponentType = "warren:index:Node"
	LoadBalancerType  = "warren:index:LoadBalancer"
	MonitoringType    = "warren:index:Monitoring"
)

// AddressesVariable is the name of an environment variable. If the variable is set, the Pulumi program
// writes the stack outputs, without secrets, to the file that it names. Reading that file is faster than
// querying Pulumi for the outputs. For a deployment that changes nothing, that query would account for a
// sixth of the total time.
const AddressesVariable = "WARREN_ADDRESSES"

// ChangesVariable is like [AddressesVariable], for the complete list of changes to the definitions.
const ChangesVariable = "WARREN_CHANGES"

// HasTLS reports whether the URLs and ports refer to TLS listeners.
func (o Outputs) HasTLS() bool { return strings.HasPrefix(o.ManagementURL, "https:") }

// UserOutput contains the credentials and endpoints of an application user. The endpoints correspond to the
// fields of [Outputs] with the same names.
type UserOutput struct {
	Password string   `json:"password"`
	AMQPURL  string   `json:"amqpUrl"`
	AMQPURLs []string `json:"amqpUrls"`
	// BalancedAMQPURLs are the endpoints of all load balancers.
	BalancedAMQPURLs []string `json:"balancedAmqpUrls"`
	InternalAMQPURL  string   `json:"internalAmqpUrl"`
}

// NodeOutput describes how to reach one node.
type NodeOutput struct {
	// Name is the host name inside the stack's network, such as "rabbit1".
	Name string `json:"name"`
	// NodeName is the Erlang node name, such as "rabbit@rabbit1".
	NodeName string `json:"nodeName"`
	// Container is the name of the Docker container.
	Container string `json:"container"`
	// JoinJob is the name of the container that makes the node a member of the cluster.
	JoinJob string `json:"joinJob"`
	// Type is "disc" or "ram".
	Type NodeType `json:"type"`
	// AMQPPort and ManagementPort are the ports published on the host.
	AMQPPort       int `json:"amqpPort"`
	ManagementPort int `json:"managementPort"`
	// Host is the name of the node's host. It is empty if the stack runs on a single Docker engine.
	Host string `json:"host,omitempty"`
	// DataDirectory is the node's data directory on its host. It is empty if the data is in the node's volume.
	DataDirectory string `json:"dataDirectory,omitempty"`
	// DataToken is the random string that identifies the data in that directory, as stored in [TokenFile]. It
	// is not a secret.
	DataToken string `json:"dataToken,omitempty"`
	// DataOnOwnDisk reports whether the directory is on a different file system from Docker's volumes.
	DataOnOwnDisk bool `json:"dataOnOwnDisk,omitempty"`
}

// LoadBalancerOutput describes how to reach a load balancer. The ports are the published ports on its host.
type LoadBalancerOutput struct {
	Container string `json:"container"`
	// ConfigJob is the name of the container that installs HAProxy's configuration.
	ConfigJob      string `json:"configJob"`
	AMQPPort       int    `json:"amqpPort"`
	ManagementPort int    `json:"managementPort"`
	StatsPort      int    `json:"statsPort"`
	// ProtocolPorts contains the ports of the plugin protocols, with the same keys as [Outputs.ProtocolPorts].
	ProtocolPorts map[string]int `json:"protocolPorts,omitempty"`
	// Host is the name of the load balancer's host. It is empty if the stack runs on a single Docker engine.
	Host string `json:"host,omitempty"`
	// Keepalived is the name of the container that manages the virtual address on this host. It is empty if
	// the stack has no virtual address.
	Keepalived string `json:"keepalived,omitempty"`
}

// QualifiedStack is like [Cluster.QualifiedStack].
func (o Outputs) QualifiedStack() string { return path.Join(o.Organization, o.Stack) }

// Outputs returns the stack outputs for the cluster, with the administrator's credentials in the endpoints.
// It leaves Version, Owner, Users and CACertificate empty.
func (c *Cluster) Outputs(s Secrets) Outputs {
	out := Outputs{
		Stack:            c.Stack,
		Organization:     c.Organization,
		Protected:        c.Protected,
		AutoRepair:       c.AutoRepair,
		FailureDetection: c.FailureDetection,
		TLS:              c.TLS,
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
		out.TLSNames = c.ServerNames()
		out.TLSLifetime = c.TLSLifetime
	}
	if c.HasTLS() && len(c.TLSNames) > 0 {
		out.TLSServerName = c.TLSNames[0]
	}

	for _, b := range c.Balancers() {
		out.ManagementURLs = append(out.ManagementURLs,
			c.httpURL(c.publishedEndpoint(b.Host, c.balancedManagementPort()), ""))
		balancer := LoadBalancerOutput{
			Container:      b.ContainerName(),
			ConfigJob:      b.ConfigJobName(),
			AMQPPort:       c.balancedAMQPPort(),
			ManagementPort: c.balancedManagementPort(),
			StatsPort:      c.clientPort(c.Ports.Stats),
			Host:           b.Host,
		}
		for _, p := range c.Protocols() {
			if balancer.ProtocolPorts == nil {
				balancer.ProtocolPorts = map[string]int{}
			}
			balancer.ProtocolPorts[p.Key] = c.clientPort(p.HostPort)
		}
		if c.VirtualAddress != "" {
			balancer.Keepalived = b.KeepalivedContainerName()
		}
		out.LoadBalancers = append(out.LoadBalancers, balancer)
	}

	out.LoadBalancer = out.LoadBalancers[0]
	out = out.withUser(c.UserOutput(c.Username, s.AdminPassword, DefaultVirtualHost))
	out.ManagementURL = c.httpURL(c.balancedEndpoint(c.balancedManagementPort()), "")
	out.StatsURL = c.httpURL(c.balancedEndpoint(c.clientPort(c.Ports.Stats)), StatsPath)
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
	o.Password = ""
	o.StatsPassword = ""
	o.Users = nil
	return o.withEndpoints(func(u *url.URL) { u.User = url.UserPassword(u.User.Username(), "xxxxx") })
}

// AsUser returns a copy of the outputs whose endpoints log in as the named entry of Users.
func (o Outputs) AsUser(name string) Outputs { return o.withUser(o.Users[name]) }

// withUser returns a copy of the outputs with the AMQP endpoints of the given user.
func (o Outputs) withUser(user UserOutput) Outputs {
	o.AMQPURL = user.AMQPURL
	o.AMQPURLs = user.AMQPURLs
	o.BalancedAMQPURLs = user.BalancedAMQPURLs
	o.InternalAMQPURL = user.InternalAMQPURL
	return o
}

// AsAdministrator returns a copy of the outputs whose endpoints log in as the administrator, who has full
// permissions in the virtual host "/".
func (o Outputs) AsAdministrator() Outputs {
	return o.withEndpoints(func(u *url.URL) {
		u.User = url.UserPassword(o.Username, o.Password)
		u.Path = "/" + DefaultVirtualHost
		u.RawPath = "/" + url.PathEscape(DefaultVirtualHost)
	})
}

// withEndpoints returns a copy of the outputs in which change has been applied to every AMQP endpoint.
func (o Outputs) withEndpoints(change func(*url.URL)) Outputs {
	changeOne := func(endpoint string) string {
		u, err := url.Parse(endpoint)
		if err != nil || endpoint == "" {
			return endpoint // The error surfaces when a client tries to connect.
		}
		change(u)
		return u.String()
	}
	changeAll := func(endpoints []string) []string {
		var changed []string
		for _, endpoint := range endpoints {
			changed = append(changed, changeOne(endpoint))
		}
		return changed
	}
	o.AMQPURL = changeOne(o.AMQPURL)
	o.AMQPURLs = changeAll(o.AMQPURLs)
	o.BalancedAMQPURLs = changeAll(o.BalancedAMQPURLs)
	o.InternalAMQPURL = changeOne(o.InternalAMQPURL)
	return o
}

// UserOutput returns the endpoints with which a user logs in to a virtual host.
func (c *Cluster) UserOutput(name, password, vhost string) UserOutput {
	uriFor := func(address string) string { return c.amqpURI(name, password, address, vhost) }
	out := UserOutput{Password: password, AMQPURL: uriFor(c.balancedEndpoint(c.balancedAMQPPort()))}
	containerPort := AMQPPort
	if c.HasTLS() {
		containerPort = AMQPTLSPort
	}
	out.InternalAMQPURL = uriFor(net.JoinHostPort(LoadBalancerHost, strconv.Itoa(containerPort)))
	for _, n := range c.Nodes {
		out.AMQPURLs = append(out.AMQPURLs, uriFor(c.publishedEndpoint(n.Host, c.clientPort(n.AMQPPort))))
	}
	for _, b := range c.Balancers() {
		out.BalancedAMQPURLs = append(out.BalancedAMQPURLs,
			uriFor(c.publishedEndpoint(b.Host, c.balancedAMQPPort())))
	}
	return out
}

// amqpURI returns the URI of a virtual host. The AMQP URI specification requires "/" to be escaped as %2F,
// because a bare path of "/" refers to the virtual host "".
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

// balancedEndpoint returns the host:port at which clients reach a load balancer port.
func (c *Cluster) balancedEndpoint(port int) string {
	return net.JoinHostPort(c.balancedAddress(), strconv.Itoa(port))
}

// publishedEndpoint returns the host:port at which a published port is reached. If the port is published on
// all interfaces, the result uses the loopback address.
func (c *Cluster) publishedEndpoint(host string, port int) string {
	return net.JoinHostPort(c.connectAddress(host), strconv.Itoa(port))
}
