package doctor

import (
	"fmt"
	"slices"

	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/monitoring"
)

func nodeMissing(c *consultation, _ Problem) (string, []string) {
	there := func(n NodeStatus) bool { return n.State != cluster.StateMissing }
	if !slices.ContainsFunc(c.Status.Nodes, there) {
		return "This machine has no container of any node. Most likely the stack runs on another machine.",
			[]string{"# run this on the machine of the stack. Only if this is the one:",
				shell("make", "up", "STACK="+c.Stack)}
	}
	return "The node's container is missing: somebody removed it, or a deployment did not finish. `pulumi up` " +
			"makes a new one. If the volume is still there, the node keeps its data.",
		[]string{c.up()}
}

func nodeDown(c *consultation, p Problem) (string, []string) {
	n := c.nodeOf(p)
	return monitoring.RunbookNodeDown, start(n.Container, n.State, n.Host)
}

func nodePaused(c *consultation, p Problem) (string, []string) {
	return "The node's container is paused. Its connections stay open without an answer, so that clients hang " +
			"until they give up.",
		[]string{shell("docker", "unpause", c.nodeOf(p).Container)}
}

func nodeBooting(c *consultation, p Problem) (string, []string) {
	return "RabbitMQ has not started in this container yet. If it takes longer than two minutes, the log says " +
			"why.",
		[]string{logs(c.nodeOf(p).Container)}
}

func appStopped(c *consultation, p Problem) (string, []string) {
	n := c.nodeOf(p)
	return "The Erlang VM runs, but RabbitMQ does not. It is still starting, it waits for other nodes, or " +
			"somebody stopped it with `rabbitmqctl stop_app`.",
		[]string{logs(n.Container), "# if it does not start by itself:", shell("docker", "restart", n.Container)}
}

func nodeWithoutQueues(c *consultation, p Problem) (string, []string) {
	n := c.nodeOf(p)
	return "The node's replicas have stopped, usually because its disk was full or had errors. Their data are " +
			"still on the disk. The node confirms nothing, and may refuse every user, until it is restarted.",
		[]string{logs(n.Container), "# when the disk works and has space:", shell("docker", "restart", n.Container)}
}

func managementSilent(c *consultation, p Problem) (string, []string) {
	return "The node serves AMQP clients, but its management API does not answer in time. Either it still " +
			"waits for another node that is gone, or it is overloaded.",
		[]string{"# look again in a minute; if it lasts:", in(c.nodeOf(p), "rabbitmq-diagnostics", "check_running")}
}

func managementRefuses(c *consultation, p Problem) (string, []string) {
	// Users are the cluster's, so that the same commands serve for all nodes that refuse.
	n := c.nodeOf(p)
	for _, node := range c.Status.Nodes {
		if node.Refuses {
			n = node
			break
		}
	}
	admin := c.Administrator
	password := shell("pulumi", "stack", "output", "password", "--show-secrets", "--stack", c.Stack) + " | "
	return "The node refuses the administrator's name or password. Clients that use the stack's AMQP URLs are " +
			"refused too. Either somebody changed the user with rabbitmqctl, or a deployment with a new password " +
			"was refused or interrupted before it reached the node.",
		[]string{
			"# is the user there?",
			in(n, "rabbitmqctl", "list_users"),
			"# if its password was changed by mistake, give it the stack's again:",
			password + shell("docker", "exec", "-i", n.Container, "rabbitmqctl", "change_password", admin),
			"# if its password was changed on purpose, tell the stack (it asks for the password):",
			shell("pulumi", "config", "set", "--secret", "warren:adminPassword", "--stack", c.Stack),
			c.up(),
			"# if the user is gone, make it again:",
			password + shell("docker", "exec", "-i", n.Container, "rabbitmqctl", "add_user", admin),
			in(n, "rabbitmqctl", "set_user_tags", admin, "administrator", topology.ManagedTag),
			in(n, "rabbitmqctl", "set_permissions", admin, ".*", ".*", ".*"),
		}
}

func amqpSilent(c *consultation, p Problem) (string, []string) {
	n := c.nodeOf(p)
	return "RabbitMQ runs, but clients can't connect: its listeners are closed, or the port is not published.",
		[]string{in(n, "rabbitmq-diagnostics", "listeners"), shell("docker", "port", n.Container)}
}

func nodeDrained(c *consultation, p Problem) (string, []string) {
	return "The node is in maintenance mode: it takes no clients and leads no queues. Somebody drained it, or " +
			"its restart was interrupted.",
		[]string{in(c.nodeOf(p), "rabbitmq-upgrade", "revive")}
}

func wrongType(c *consultation, p Problem) (string, []string) {
	return "A disc node keeps the cluster's metadata on disk, a RAM node takes it from the disc nodes when it " +
			"starts. To change the type of a node, RabbitMQ deletes all that it has.",
		[]string{
			"# set nodeTypes to what the node is. Or list the nodes by name in warren:nodes, with a new one " +
				"instead of " + p.Subject,
			c.up(),
		}
}

// partition explains nodes that run and do not see each other.
func partition(c *consultation, p Problem) (string, []string) {
	n := c.nodeOf(p)
	if len(n.Partitions) > 0 {
		return "The network between nodes was cut, and both sides kept working (split brain). Now they differ, " +
				"and one side must give up its changes. With cluster_partition_handling = autoheal or pause_minority, " +
				"RabbitMQ does that by itself within a minute.",
			[]string{
				fmt.Sprintf("# if it lasts, choose the side to give up. A node that restarts takes over what the other "+
					"side has: %s loses the", n.Name),
				"# declarations that were made, and the messages that were published to classic queues, on its side " +
					"during the partition",
				shell("docker", "restart", n.Container),
			}
	}
	return monitoring.RunbookNodesSeparated,
		[]string{shell("docker", "network", "inspect", c.Network), in(n, "rabbitmqctl", "cluster_status")}
}

func memoryAlarm(c *consultation, p Problem) (string, []string) {
	return monitoring.RunbookMemoryAlarm,
		append([]string{
			in(c.nodeOf(p), "rabbitmq-diagnostics", "memory_breakdown", "--unit", "mb"),
			"# consume the queued messages; or raise the limit:",
		}, c.configure("memoryHighWatermark", "0.7")...)
}

func diskAlarm(c *consultation, p Problem) (string, []string) {
	return monitoring.RunbookDiskAlarm,
		[]string{
			in(c.nodeOf(p), "df", "-h", topology.DataPath),
			"# free space on that host, but never by `docker system prune` or `docker volume prune`: they can",
			"# delete a node that is down, with its messages. If publishers can't wait, lower the limit until the",
			"# node restarts:",
			in(c.nodeOf(p), "rabbitmqctl", "set_disk_free_limit", "1GB"),
		}
}

func memoryLow(c *consultation, p Problem) (string, []string) {
	return "At its high watermark, a node blocks publishers in the whole cluster. At its container's limit, " +
			"it is killed. When another node fails, it needs more memory for that one's clients and queues.",
		[]string{
			in(c.nodeOf(p), "rabbitmq-diagnostics", "memory_breakdown", "--unit", "mb"),
			"# consume the queued messages; or raise warren:memoryLimit, and then:", c.up(),
		}
}

func diskLow(c *consultation, p Problem) (string, []string) {
	return "At its limit of free disk space, a node blocks publishers in the whole cluster.",
		[]string{
			in(c.nodeOf(p), "df", "-h", topology.DataPath),
			"# free space on that host, but never by `docker system prune` or `docker volume prune`: they can",
			"# delete a node that is down, with its messages",
		}
}

func descriptorsLow(c *consultation, p Problem) (string, []string) {
	return "A node that can open no more files accepts no connections, and its queues fail.",
		[]string{
			in(c.nodeOf(p), "rabbitmq-diagnostics", "status"),
			"# close connections or delete queues; or raise warren:connectionMax, which raises the limit, and then:",
			c.up(),
		}
}

func processesLow(c *consultation, p Problem) (string, []string) {
	return "A node that can start no more Erlang processes crashes. Every connection, channel and queue takes " +
			"some. Most likely a client opens channels and does not close them.",
		[]string{in(c.nodeOf(p), "rabbitmqctl", "list_connections", "user", "peer_host", "channels")}
}

func connectionsLow(c *consultation, _ Problem) (string, []string) {
	return "At the limit, nodes refuse new clients, and the load balancer lets them wait. The clients of a " +
			"node that fails or restarts need room on the others.",
		[]string{
			"# look for a client that does not close its connections:",
			in(c.anyNode(), "rabbitmqctl", "list_connections", "user", "peer_host"),
			"# or raise warren:connectionMax. A load balancer also needs two open files for each connection, which",
			"# its Docker engine must grant. Then:", c.up(),
		}
}

// configure changes a setting of the stack.
func (c *consultation) configure(key, value string) []string {
	return []string{shell("pulumi", "config", "set", "warren:"+key, value, "--stack", c.Stack), c.up()}
}

func cookieMismatch(c *consultation, p Problem) (string, []string) {
	return "The node has another Erlang cookie than the stack. The other nodes refuse it now or after its " +
			"next restart, and log 'Invalid challenge reply'. A restart of the container gives it the stack's " +
			"cookie again.",
		restartOne(c.nodeOf(p))
}

func cookieUnreadable(c *consultation, p Problem) (string, []string) {
	return "Without its Erlang cookie the node can't join the others, and rabbitmqctl can't talk to it. A " +
			"restart of the container writes the cookie again.",
		restartOne(c.nodeOf(p))
}

// restartOne restarts a node.
func restartOne(n NodeStatus) []string {
	return []string{
		"# one node at a time: `warren status` shows when it is back",
		shell("docker", "restart", n.Container),
	}
}

func versionMismatch(c *consultation, _ Problem) (string, []string) {
	return "Nodes run different versions of RabbitMQ, which is meant for the time of an upgrade only. An " +
			"upgrade was interrupted, or an image's tag now names another version. `pulumi up` completes the upgrade.",
		[]string{c.up()}
}

func seriesDiffers(c *consultation, _ Problem) (string, []string) {
	return "The node runs another RabbitMQ series than the stack's outputs say. An upgrade was refused or " +
			"interrupted, or an image's tag now names another version. `pulumi up` completes the upgrade, or says " +
			"why it can't.",
		[]string{c.up()}
}

func featureFlagMismatch(c *consultation, p Problem) (string, []string) {
	return "A node without a feature flag that others have enabled can't stay in the cluster.",
		[]string{in(c.nodeOf(p), "rabbitmqctl", "enable_feature_flag", "all")}
}
