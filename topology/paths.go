package topology

// Files and directories inside the containers of a cluster.
const (
	// DataPath is where a node's volume is mounted. RabbitMQ keeps its data and its Erlang cookie there.
	DataPath = "/var/lib/rabbitmq"
	// DataCookiePath is the Erlang cookie that RabbitMQ and its command-line tools read.
	DataCookiePath = DataPath + "/.erlang.cookie"
	// IdentityFile is the file in the node's volume that contains the [Origin] of the data.
	IdentityFile = "warren-node.json"
	// RestoringPath exists while a restore is writing to the volume. The node does not start as long as it
	// exists.
	RestoringPath = DataPath + "/warren-restoring"
	// LedgerPath is the directory in which a node lists the replicas that have run on it.
	LedgerPath = DataPath + "/warren-replicas"
	// ModuleCachePath is the directory in which a node keeps Warren's compiled Erlang modules.
	ModuleCachePath = DataPath + "/warren-modules"

	// RabbitMQConfDir is the directory that contains a node's configuration files.
	RabbitMQConfDir = "/etc/rabbitmq"
	// RabbitMQConfPath, AdvancedConfigPath and EnabledPluginsPath are a node's configuration files.
	RabbitMQConfPath   = RabbitMQConfDir + "/rabbitmq.conf"
	AdvancedConfigPath = RabbitMQConfDir + "/advanced.config"
	EnabledPluginsPath = RabbitMQConfDir + "/enabled_plugins"

	// UploadPath is the directory for the files that are copied ("uploaded") into a container when it is
	// created, and that only Warren's own programs read.
	UploadPath = "/etc/warren"
	// AgentPath is the executable of the agent, Warren's helper program inside the containers.
	AgentPath = UploadPath + "/agent"
	// CookiePath is the uploaded copy of the Erlang cookie. Only root can read it.
	CookiePath = UploadPath + "/erlang.cookie"
	// UploadedDefinitionsPath is the uploaded copy of the RabbitMQ definitions that create Warren's users.
	// Only root can read it.
	UploadedDefinitionsPath = UploadPath + "/definitions.json"
	// UploadedCertificatePath contains a node's certificate and key, and UploadedAuthorityPath contains the CA
	// certificate. Both are uploaded to the node's join job, the container that makes the node a member of the
	// cluster.
	UploadedCertificatePath = UploadPath + "/certificate.pem"
	UploadedAuthorityPath   = UploadPath + "/ca.pem"
	// UploadedClientAuthorityPath is the certificate of the CA that signs client certificates.
	UploadedClientAuthorityPath = UploadPath + "/client-ca.pem"
	// UploadedInterNodePath and UploadedInterNodeAuthorityPath are the uploaded copies of [InterNodePath] and
	// [InterNodeAuthorityPath].
	UploadedInterNodePath          = UploadPath + "/inter-node.pem"
	UploadedInterNodeAuthorityPath = UploadPath + "/inter-node-ca.pem"
	// UploadedReachPath is the uploaded copy of [ReachPath].
	UploadedReachPath = UploadPath + "/reach.json"
	// InterNodeOptionsPath contains the TLS options for connections between nodes and from command-line tools.
	// It exists only if these connections use TLS.
	InterNodeOptionsPath = UploadPath + "/inter_node_tls.config"

	// RunPath is the directory through which the processes in a container communicate with each other.
	RunPath = "/run/warren"
	// JobStatusPath is the file in which a job reports what it is waiting for and what it refuses to do.
	JobStatusPath = RunPath + "/job.json"
	// ValidationRequestsPath contains the management API requests to send to a temporary node, and
	// ValidationAnswersPath the results: for each request, why the node rejected it, or an empty string.
	ValidationRequestsPath = UploadPath + "/requests.json"
	ValidationAnswersPath  = RunPath + "/answers.json"
	// PauseSocketPath is the socket through which a backup requests that the agent stop RabbitMQ temporarily.
	PauseSocketPath = RunPath + "/pause.sock"
	// StopAllPath is a file that `warren stop --all` creates just before it stops the node's container. It
	// tells the agent that all other nodes are being stopped too.
	StopAllPath = RunPath + "/stop-all"
	// DefinitionsPath is the file of RabbitMQ definitions that a node imports when it boots.
	DefinitionsPath = RunPath + "/definitions.json"

	// TLSPath is the mount point of the volume through which a node receives its certificate from its join
	// job. It exists only if the stack uses TLS.
	TLSPath = "/var/lib/warren-tls"
	// CertificatePath contains the node's certificate and key, and AuthorityPath contains the CA certificate.
	CertificatePath = TLSPath + "/certificate.pem"
	AuthorityPath   = TLSPath + "/ca.pem"
	// ClientAuthorityPath is the certificate of the CA that signs client certificates. It exists only if
	// client certificates are enabled.
	ClientAuthorityPath = TLSPath + "/client-ca.pem"
	// InterNodePath contains the certificate and key that a node, or a command-line tool in its container,
	// presents to other nodes. InterNodeAuthorityPath contains the CA certificate that is used to verify the
	// other nodes.
	InterNodePath          = TLSPath + "/inter-node.pem"
	InterNodeAuthorityPath = TLSPath + "/inter-node-ca.pem"
	// ReachPath contains a [Reach] as JSON, which describes how agents connect to nodes on other hosts. It
	// exists only if there are such nodes.
	ReachPath = TLSPath + "/reach.json"

	// LoadBalancerPath is the mount point of the volume that HAProxy shares with the container that installs
	// its configuration.
	LoadBalancerPath = "/var/lib/warren"
	// LoadBalancerCertificatePath contains the load balancer's certificate and key. LoadBalancerSocketPath is
	// the admin socket through which the certificate is replaced while HAProxy is running.
	LoadBalancerCertificatePath = LoadBalancerPath + "/certificate.pem"
	LoadBalancerSocketPath      = LoadBalancerPath + "/admin.sock"
	// LoadBalancerAuthorityPath is the CA certificate that HAProxy uses to verify nodes on other hosts. It
	// exists only if HAProxy connects to them over TLS.
	LoadBalancerAuthorityPath = LoadBalancerPath + "/ca.pem"
)

// URL paths of the health checks.
const (
	// AlivePath is served by a node's agent on AgentPort, and returns status 204. The agent of a frozen node
	// does not respond.
	AlivePath = "/alive"
	// AcceptsClientsPath is served on BalancerMetricsPort by load balancers that share a virtual address. It
	// returns status 200 if at least one node is serving clients.
	AcceptsClientsPath = "/takes-clients"
	// AgentCheckPath is served by a node's agent on AgentPort. It returns a line for HAProxy's agent check
	// that states whether the node accepts clients.
	AgentCheckPath = "/verdict"
	// TakeoverPath is served by a node's agent on AgentPort. It returns status 200 if the node can take over the
	// clients of any failed node, 504 if RabbitMQ does not respond, and 503 otherwise.
	TakeoverPath = "/takeover"
)

// InspectionPath is the file in which a node reports its problems to its agent. It is in memory, so that it
// can be written when the disk is full.
const InspectionPath = "/dev/shm/warren-inspection.json"

// Origin identifies the cluster and the RabbitMQ version that wrote a node's data.
type Origin struct {
	Format FormatV1 `json:"format"`
	// ClusterID is RabbitMQ's permanent ID of the cluster, and Version is a full version, such as "4.3.6".
	ClusterID string `json:"clusterId"`
	Version   string `json:"version"`
}
