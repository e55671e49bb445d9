package topology

// The labels of what belongs to a stack: containers, volumes and networks.
const (
	// LabelStack has the stack's name as its value.
	LabelStack = "warren.stack"
	// LabelRole tells what a container or volume is for: one of the roles below.
	LabelRole = "warren.role"
	// LabelNode is the host name of the node that a container or volume belongs to.
	LabelNode = "warren.node"
	// LabelSeries is the RabbitMQ series that a node's container was made for.
	LabelSeries = "warren.series"
	// LabelCookie is the fingerprint of the Erlang cookie in a node's container:
	// Secrets.CookieFingerprint.
	LabelCookie = "warren.cookie"
	// LabelInputs has a digest of each file and option that a container was made from.
	LabelInputs = "warren.inputs"
	// LabelNodeContainer is the ID of the container whose node a join job is for.
	LabelNodeContainer = "warren.node-container"
	// LabelGeneration tells the containers of one purpose apart. A deployment counts it up to replace a
	// container that is otherwise as it should be: one that was stopped, or a job that has work to do
	// again.
	LabelGeneration = "warren.generation"
	// LabelOwner identifies the deployment state that created a container, a volume or a network. Another clone
	// of the project, and a new state after a lost one, have another one.
	LabelOwner = "warren.owner"
	// LabelArchive is the ID of the archive that a restore has created a volume for.
	LabelArchive = "warren.archive"
	// LabelOpenFiles is the limit on open files of a node's container, or 0 if that limit was only a guess.
	LabelOpenFiles = "warren.open-files"
	// LabelDistribution tells how the node in a container talks to other nodes: DistributionTLS or
	// DistributionPlain.
	LabelDistribution = "warren.distribution"
	// LabelDataDirectory is the directory of the host that a node's container has its data in, if any.
	LabelDataDirectory = "warren.data-directory"
	// LabelHadData is "true" on a node's container that was created while the stack had data, so that the node
	// in it never founds a cluster.
	LabelHadData = "warren.had-data"
)

// The values of LabelDistribution.
const (
	DistributionPlain = "plain"
	DistributionTLS   = "tls"
)

// The values of LabelRole.
const (
	RoleNode               = "node"
	RoleJoinJob            = "join"
	RoleReconcileJob       = "reconcile"
	RoleLoadBalancer       = "load-balancer"
	RoleLoadBalancerConfig = "load-balancer-config"
	RoleVirtualAddress     = "virtual-address"
	RolePrometheus         = "prometheus"
	RoleAlertmanager       = "alertmanager"
	RoleGrafana            = "grafana"
	// RoleTrial is that of the container in which a node's settings boot once, before a node gets them.
	RoleTrial = "trial"
	// RoleTemporaryNode marks a container in which an image is tested, or a node's data are read or booted in
	// isolation. It is removed when the command that started it exits, and belongs to no stack.
	RoleTemporaryNode = "temporary-node"
	// RoleFault is that of a container which a fault injection has started.
	RoleFault = "fault"
	// RoleFaultyDisk is that of the container with the disk that a node's volume has been put on for a fault.
	RoleFaultyDisk = "faulty-disk"
)

// StackLabel selects what belongs to a stack, as Docker's label filter takes it.
func StackLabel(stack string) string { return LabelStack + "=" + stack }

// RoleLabel selects what has a role, as Docker's label filter takes it.
func RoleLabel(role string) string { return LabelRole + "=" + role }
