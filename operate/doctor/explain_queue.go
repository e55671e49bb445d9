package doctor

import (
	"slices"

	"warren/topology/monitoring"
)

func queuesUnknown(c *consultation, _ Problem) (string, []string) {
	return "No node could list the queues.", []string{"# fix the problems of the nodes first; then:", c.again()}
}

// queueHalfDeleted explains a queue that is there by name only. Deleting it loses what its replicas have on
// disk, if they have anything: that they do not run may have another cause.
func queueHalfDeleted(c *consultation, p Problem) (string, []string) {
	queue := c.queueOf(p)
	return "The queue exists, but none of its replicas runs, although their nodes do. Most likely somebody " +
			"deleted it, the deletion was interrupted, and its messages are gone. The queue takes no messages. It " +
			"does not hold up anything else.",
		[]string{
			"# if nobody deleted it, do not delete it now: its messages may still be on disk. This log may say",
			"# why its replicas do not run:",
			logs(c.anyNode().Container),
			"# if somebody meant to delete it, this finishes the deletion, with all that is left of its messages:",
			queueCommand(c.anyNode(), queue.ID(), "rabbitmqctl", "delete_queue", nil),
		}
}

func queueNoLeader(c *consultation, p Problem) (string, []string) {
	return monitoring.RunbookQueueNoLeader,
		[]string{"# start the nodes of its replicas; if they run:", c.status(p.Queue, c.queueOf(p).Type)}
}

func replicaOffline(c *consultation, p Problem) (string, []string) {
	queue := c.queueOf(p)
	fix := []string{"# start the nodes of its replicas; if they run:", c.status(p.Queue, queue.Type)}
	for _, node := range c.Status.Nodes {
		offline := slices.Contains(queue.Members, node.NodeName) && !slices.Contains(queue.Online, node.NodeName)
		if offline && node.Answers() {
			fix = append(fix, "# if "+node.Name+" has run for minutes without its replica, restart it, and deploy:",
				shell("docker", "restart", node.Container), c.up())
		}
	}
	return monitoring.RunbookReplicaOffline, fix
}

func electionsRepeat(c *consultation, _ Problem) (string, []string) {
	return monitoring.RunbookElectionsRepeat, []string{
		"# if a node has just failed or stopped, look again in a minute:", c.again(),
		"# if it lasts, give the nodes more processors or faster disks, or pause publishers. This shows the load:",
		shell("docker", "stats", "--no-stream", c.anyNode().Container),
	}
}

func nothingConfirmed(c *consultation, _ Problem) (string, []string) {
	return monitoring.RunbookNothingConfirmed, []string{
		"# if a node has just failed or stopped, look again in a minute:", c.again(),
		"# if it lasts, look for a queue that is full:", shell("warren", "status", "--queues", "--stack", c.Stack),
		"# or for nodes that are overloaded:", shell("docker", "stats", "--no-stream", c.anyNode().Container),
	}
}

func replicaNotVoting(c *consultation, p Problem) (string, []string) {
	return "A new replica counts for the majority only when it has caught up. Until then, do not stop or " +
			"remove nodes with the queue's other replicas.",
		[]string{"# look again in a minute; if it lasts:", c.status(p.Queue, c.queueOf(p).Type)}
}

func replicaBehind(c *consultation, p Problem) (string, []string) {
	return "A replica lacks messages that the others have: it was offline, or its node or network is slow. " +
			"Until it has caught up, do not stop nodes with the queue's other replicas.",
		[]string{
			"# look again in a minute; if the number does not fall, its node is overloaded or its disk is slow:",
			c.status(p.Queue, c.queueOf(p).Type),
		}
}

func tooFewReplicas(c *consultation, p Problem) (string, []string) {
	queue := c.queueOf(p)
	fix := []string{c.status(p.Queue, queue.Type)}
	lacks := queue.Lacks(len(c.Status.Nodes))
	for _, node := range c.Status.Nodes {
		if lacks > 0 && !slices.Contains(queue.Members, node.NodeName) {
			fix = append(fix, c.addReplica(p.Queue, queue.Type, node.NodeName))
			lacks--
		}
	}
	return monitoring.RunbookTooFewReplicas + " The commands add what is missing, and each takes effect once the new " +
			"replica has caught up.",
		fix
}

func queueDown(c *consultation, p Problem) (string, []string) {
	fix := []string{"# start its node; if it runs, its log says why the queue does not:"}
	for _, node := range c.Status.Nodes {
		if slices.Contains(c.queueOf(p).Members, node.NodeName) {
			fix = append(fix, logs(node.Container))
		}
	}
	return monitoring.RunbookQueueDown, fix
}

func notReplicated(c *consultation, p Problem) (string, []string) {
	return "A classic queue lives on one node. It is unavailable while that node is down, and lost with its " +
			"disk. A quorum queue (x-queue-type=quorum) has replicas. The type of an existing queue can't be changed.",
		[]string{
			"# stop its clients, then delete the queue and its bindings. This refuses if there are messages or " +
				"consumers:",
			queueCommand(c.anyNode(), p.Queue, "rabbitmqctl", "delete_queue", []string{"--if-empty", "--if-unused"}),
			"# then let the application declare it as a quorum queue; for the queues of the stack's own application:",
			shell("warren", "declare", "--stack", c.Stack),
		}
}

func leadersNotSpread(c *consultation, _ Problem) (string, []string) {
	return monitoring.RunbookLeadersNotSpread,
		[]string{in(c.anyNode(), "rabbitmq-queues", "rebalance", "quorum")}
}
