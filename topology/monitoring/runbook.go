package monitoring

// Runbook texts say what a problem does to a cluster and its clients. Those here are shared by an alert and
// the doctor, so that both use the same words.

// Of nodes.
const (
	RunbookNodeDown = "The node does not run. The others serve as long as they are a majority. Until it is " +
		"back, the cluster survives fewer failures."
	RunbookNodesSeparated = "The nodes run, but can't talk to each other: the network between them is cut, or " +
		"they have different Erlang cookies. A majority keeps serving. A minority confirms nothing, and joins " +
		"again by itself when the network works."
	RunbookMemoryAlarm = "A node is short of memory. Publishers are blocked in the whole cluster until " +
		"consumers have emptied the queues far enough."
	RunbookDiskAlarm = "A node is short of disk space. Publishers are blocked in the whole cluster until more " +
		"space is free. With a full disk the node would stop, and might lose data."
)

// Of queues.
const (
	RunbookQueueNoLeader = "The queue has no majority of its replicas. Nobody can publish to it or consume " +
		"from it until enough of them are back. No confirmed message is lost."
	RunbookElectionsRepeat = "A queue confirms nothing while it elects a leader. Elections are repeated when " +
		"nodes vote too slowly, because their processors or disks are overloaded, or keep losing each other."
	RunbookNothingConfirmed = "Publishers get no confirms. Their queues are full and reject messages, or have " +
		"no majority, or an alarm blocks them. What is not confirmed is not stored."
	RunbookTooFewReplicas = "The queue survives the failure of fewer nodes than it should. It was declared " +
		"while nodes were missing, or a node has lost its replica."
	RunbookReplicaOffline = "The queue works as long as a majority of its replicas are online. Until all are, " +
		"it survives the failure of fewer nodes than it should."
	RunbookQueueDown = "A classic queue can be used only while its node runs. Its messages are on that node's " +
		"disk and nowhere else."
	RunbookNobodyConsumes = "The queue has messages but no consumers. They stay there until a consumer " +
		"connects."
	RunbookLeadersNotSpread = "A queue's leader does most of its work. After some nodes have restarted, most " +
		"leaders are on the others, which then carry most of the load."
)

// Of what is around the nodes.
const (
	RunbookLoadBalancerDown = "Clients that know only this load balancer are cut off. Those that know another " +
		"one, or the nodes, are not."
	RunbookServerDown = "The node serves, but the load balancer sends it no clients. Its health check fails, " +
		"its name leads to an old address, or the network between the two is cut. Or the node has just come " +
		"back, and the load balancer is about to notice."
	RunbookCertificateFails = "When a certificate has expired or does not fit, clients refuse to connect. " +
		"Open connections stay open. `warren renew` renews the stack's own certificates without a restart. If " +
		"the stack has a certificate of yours, pass the new one to that command."
	RunbookKeepalivedDown = "A container that lets its host take over the virtual address is missing. The " +
		"address does not move to this host any more. If no other host has it, its clients have no connection."
	RunbookMonitoringDown = "Clients are not affected. Alerts need one Prometheus and one Alertmanager. A " +
		"stack on several hosts has two of each, and a stack on one machine has no spare. Grafana is not needed " +
		"for alerts."
	RunbookSidecarUnhealthy = "One of Warren's sidecar containers can't do its work. Its log " +
		"says what is missing. `pulumi up` repairs it, or says why it can't."
)
