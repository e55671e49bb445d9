package fault

import (
	"context"
	"fmt"
	"time"

	"warren/operate/cluster"
	"warren/topology"
)

const (
	// chaosEvery is the time between two strikes of RabbitMQ's chaos on a node. Supervisors give up on what ends
	// again and again within five seconds, and a process that they gave up stays away.
	chaosEvery = 6 * time.Second
	// chaosShows is how long the first process may take to end. One strike in four floods another node instead.
	chaosShows = 2 * time.Minute
)

// watchRaft is Erlang that asks to be told when one of the node's Raft processes for quorum queues ends.
const watchRaft = `[erlang:monitor(process, P) || N <- [ra_log_wal, ra_log_segment_writer | ` +
	`[M || {M, _} <- ra_directory:list_registered(quorum_queues)]], P <- [whereis(N)], is_pid(P)], `

// beginRaftChaos has each node kill and restart its own Raft processes. Each has lost one when it returns.
func beginRaftChaos(ctx context.Context, c *cluster.Cluster, _ Target) (Injection, error) {
	begin := fmt.Sprintf(`%sok = rabbit_chaos:begin_quorum_chaos(%d), `+
		`ended = receive {'DOWN', _, _, _, _} -> ended after %d -> no_raft_process_ended end, ok.`,
		watchRaft, chaosEvery.Milliseconds(), chaosShows.Milliseconds())
	return injectEachMarked(ctx, c, c.Nodes(), markChaos,
		"had "+NameList(c.Nodes())+" kill their own Raft processes",
		func(ctx context.Context, node topology.NodeOutput) error {
			_, err := c.Run(ctx, node.Container, "rabbitmqctl", "eval", begin)
			return err
		})
}

// endRaftChaos ends the chaos on a node, starts the members of queues that it has left stopped, and makes
// sure that no Raft process ends any more. The node may be on its way up, or in the middle of a strike, which
// takes it up to eleven seconds: then it does not listen.
func endRaftChaos(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	end := fmt.Sprintf(`ok = rabbit_chaos:stop(), `+
		`[rabbit_quorum_queue:restart_server({N, node()}) || `+
		`{N, _} <- ra_directory:list_registered(quorum_queues), whereis(N) =:= undefined], %s`+
		`none = receive {'DOWN', _, _, Who, Why} -> {Who, Why} after %d -> none end, ok.`,
		watchRaft, (chaosEvery + time.Second).Milliseconds())
	return Await(ctx, BootTimeout, func(ctx context.Context) error {
		_, err := c.Run(ctx, node.Container, "rabbitmqctl", "eval", end)
		return err
	})
}

// hasRaftChaos is the Available of the chaos: older nodes do not have it.
func hasRaftChaos(c *cluster.Cluster) error {
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err == nil && !series.HasRaftChaos() {
		err = fmt.Errorf("needs a RabbitMQ that has rabbit_chaos, as 4.3 does, and this is %s", series)
	}
	return err
}
