// Package maintenance stops nodes for maintenance, and starts them again.
package maintenance

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"warren/internal/disruption"
	"warren/internal/engine"
	"warren/internal/english"
	"warren/internal/observe"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// stallTimeout is how long Start waits for replicas or leadership transfers that make no progress.
const stallTimeout = 5 * time.Minute

// Maintenance stops and starts the nodes of a cluster. Every method can be called again after an
// interruption.
type Maintenance struct {
	Cluster *cluster.Cluster
	// Progress receives a line for each step.
	Progress progress.Func
}

// StopResult is the result of a stop.
type StopResult struct {
	// Nodes contains the names of the stopped nodes.
	Nodes []string `json:"nodes"`
	// Unavailable and Deleted are set only when a single node is stopped. Unavailable lists the node's durable
	// classic queues, which come back with the node. Deleted lists its non-durable classic queues.
	Unavailable []plan.QueueID `json:"unavailableQueues,omitempty"`
	Deleted     []plan.QueueID `json:"deletedQueues,omitempty"`
	// SilencedUntil is the time at which the alert silence expires. It is zero if the alerts are not silenced.
	SilencedUntil time.Time `json:"silencedUntil,omitzero"`
}

// StopOptions configures how nodes are stopped.
type StopOptions struct {
	// Silence is how long the node's alerts are silenced. If it is 0, they are not silenced.
	Silence time.Duration
	// AcceptLoss accepts that the stop discards messages; see [observe.LossError].
	AcceptLoss bool
	// Confirm is called before a stop that makes queues unavailable. An error cancels the stop. If it is nil,
	// the effects are only reported as progress.
	Confirm func(question string) error
}

// Stop waits until the cluster can spare a node, silences the node's alerts, and stops the node. Before
// RabbitMQ stops, the node's agent transfers the leadership of the node's queues to other nodes. Docker
// does not restart the node, not even after a reboot.
func (m Maintenance) Stop(ctx context.Context, node topology.NodeOutput, o StopOptions) (StopResult, error) {
	c := m.Cluster
	if err := m.lock(ctx, node.Name); err != nil {
		return StopResult{}, fmt.Errorf("%s was not stopped: %w", node.Name, err)
	}
	defer c.DisruptionLock().Release()
	guard := c.Guard(node)
	defer guard.Close()

	state, err := m.containerState(ctx, node)
	if err != nil {
		return StopResult{}, err
	}
	result := StopResult{Nodes: []string{node.Name}}
	if state == container.StateRunning {
		impact, err := m.awaitSafeToStop(ctx, node, guard, o)
		if err != nil {
			return StopResult{}, fmt.Errorf("%s was not stopped: %w", node.Name, err)
		}
		result.Unavailable = impact.Unavailable
		result.Deleted = impact.Deleted
	}
	matchers := alertsOfNode(c.Outputs(), node, len(result.Unavailable) > 0)
	result.SilencedUntil = m.silence(ctx, nodeSilenceComment(node.Name), o.Silence, matchers)
	if ctx.Err() != nil {
		return StopResult{}, m.abandonStop(ctx, nodeSilenceComment(node.Name), context.Cause(ctx))
	}
	m.Progress.Printf("Stopping %s.", node.Name)
	// Like the stop itself, this cannot be interrupted once the stop has been announced.
	if err := guard.Renew(context.WithoutCancel(ctx)); err != nil {
		return StopResult{}, m.abandonStop(ctx, nodeSilenceComment(node.Name),
			fmt.Errorf("%w. Run this command again", err))
	}
	return result, m.stopContainer(ctx, node)
}

// lock acquires the stack's lock for `warren stop` with the given argument.
func (m Maintenance) lock(ctx context.Context, argument string) error {
	return m.Cluster.DisruptionLock().Acquire(ctx, "`warren stop "+argument+"`", m.Progress)
}

// awaitSafeToStop waits until it is safe to stop the node, and returns the impact of the stop. It fails
// immediately if waiting cannot make the stop safe.
func (m Maintenance) awaitSafeToStop(
	ctx context.Context, node topology.NodeOutput, guard *disruption.Guard, o StopOptions,
) (plan.Impact, error) {
	self := plan.NodeName(node.NodeName)
	var state plan.State
	desired := m.Cluster.Desired()
	desired.AcceptLoss = o.AcceptLoss
	turn := observe.Turn{
		Node: self, Evaluate: m.Cluster.RabbitMQ().Evaluator(node.NodeName), Guard: guard,
		Policy: plan.MaintenanceStop, Action: plan.MaintenanceStop.Action(self), Desired: desired,
		Warn: m.Progress,
		Observe: func(ctx context.Context) (_ plan.State, err error) {
			state, err = m.observeCluster(ctx, node)
			return state, err
		},
	}
	m.Progress.Printf("Waiting until the cluster can spare %s.", node.Name)
	// If the cluster cannot be observed, the wait below tries again.
	if _, err := turn.Observe(ctx); err == nil {
		if err := turn.Forecast(ctx, state); err != nil {
			return plan.Impact{}, err
		}
	}
	if err := turn.Await(ctx); err != nil {
		return plan.Impact{}, err
	}
	switch effects, mustAsk := turn.Policy.Effects(state, self); {
	case mustAsk && o.Confirm == nil:
		m.Progress.Printf("%s", strings.Join(effects, "\n"))
	case mustAsk:
		guard.Close()
		if err := m.Cluster.DisruptionLock().Prompt(o.Confirm)(strings.Join(effects, "\n")); err != nil {
			return plan.Impact{}, err
		}
		if err := m.lock(ctx, node.Name); err != nil {
			return plan.Impact{}, err
		}
		// The cluster may have changed while the operator was answering.
		if err := turn.Await(ctx); err != nil {
			return plan.Impact{}, err
		}
	}
	return plan.ImpactOfStop(state, self), nil
}

// StopAll stops all nodes at the same time. Load balancers and monitoring keep running.
func (m Maintenance) StopAll(ctx context.Context, o StopOptions) (StopResult, error) {
	c := m.Cluster
	effects := fmt.Sprintf("All queues of stack %s will be unavailable, and queues that are not durable are "+
		"deleted.\nMessages that expire in the meantime can be dropped instead of dead-lettered.", c.Stack())
	if o.Confirm == nil {
		m.Progress.Printf("%s", effects)
	} else if err := o.Confirm(effects); err != nil {
		return StopResult{}, err
	}
	// Restarting a cluster that is down is a repair, which does not wait for other commands.
	if m.majorityServes(ctx) {
		if err := m.lock(ctx, "--all"); err != nil {
			return StopResult{}, fmt.Errorf("no node was stopped: %w", err)
		}
		defer c.DisruptionLock().Release()
	}
	// A node that does not answer only causes a warning, because this is also the last resort for a cluster that
	// hangs.
	restart := observe.Restart{AllNodes: true, Unresponsive: true, AcceptLoss: o.AcceptLoss, Warn: m.Progress}
	if err := c.AwaitNoLoss(ctx, restart); err != nil {
		return StopResult{}, fmt.Errorf("no node was stopped: %w", err)
	}
	result := StopResult{SilencedUntil: m.silence(ctx, clusterSilenceComment, o.Silence, allAlerts())}
	m.Progress.Printf("Stopping all nodes.")
	// The marker file informs each agent that the whole cluster is stopping. Without the file, an agent would
	// delay its own stop until any node that is already down has returned. Errors are ignored, because the
	// nodes still stop in the end.
	_ = parallel.Each(c.Nodes(), func(node topology.NodeOutput) error {
		ctx, cancel := context.WithTimeout(ctx, cluster.RequestTimeout)
		defer cancel()
		_, err := c.Exec(ctx, node.Container, "touch", topology.StopAllPath)
		return err
	})
	if ctx.Err() != nil {
		return StopResult{}, m.abandonStop(ctx, clusterSilenceComment, context.Cause(ctx))
	}
	for _, node := range c.Nodes() {
		result.Nodes = append(result.Nodes, node.Name)
	}
	return result, parallel.All(c.Nodes(), func(node topology.NodeOutput) error {
		if _, err := m.containerState(ctx, node); err != nil {
			return err
		}
		return m.stopContainer(ctx, node)
	})
}

// majorityServes reports whether more than half of the nodes accept clients.
func (m Maintenance) majorityServes(ctx context.Context) bool {
	serving := 0
	for _, node := range m.Cluster.Nodes() {
		if m.Cluster.Serves(ctx, node) || servesLocally(ctx, m.Cluster.DockerOn(node.Host), node.Container) {
			serving++
		}
	}
	return 2*serving > len(m.Cluster.Nodes())
}

// servesLocally reports whether a node accepts clients from inside its container. The node's published port
// may be closed to this machine.
func servesLocally(ctx context.Context, docker *engine.Client, containerName string) bool {
	ctx, cancel := context.WithTimeout(ctx, cluster.RequestTimeout)
	defer cancel()
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return docker.Dial(ctx, containerName, address)
	}
	return rabbitmq.CheckAMQP(ctx, dial, fmt.Sprintf("127.0.0.1:%d", topology.AMQPPort)) == nil
}

// abandonStop cleans up after a stop that was interrupted before any node was stopped. It ends the
// Alertmanager silence with the given comment, and returns the cause of the interruption.
func (m Maintenance) abandonStop(ctx context.Context, silenceComment string, cause error) error {
	interruptErr := fmt.Errorf("no node was stopped: %w", cause)
	return errors.Join(interruptErr, m.unsilence(context.WithoutCancel(ctx), []string{silenceComment}))
}

// stopContainer stops a node's container. It waits for the container to exit even if ctx is canceled,
// because the engine would stop it anyway.
func (m Maintenance) stopContainer(ctx context.Context, node topology.NodeOutput) error {
	docker := m.Cluster.DockerOn(node.Host)
	if err := docker.StopNode(context.WithoutCancel(ctx), node.Container, m.Progress); err != nil {
		return fmt.Errorf("stopping %s: %w", node.Name, err)
	}
	return nil
}

// containerState returns the state of a node's container, or an error if it cannot be started or stopped.
func (m Maintenance) containerState(
	ctx context.Context, node topology.NodeOutput,
) (container.ContainerState, error) {
	state, err := m.Cluster.State(ctx, node.Container)
	switch {
	case err != nil:
		return state, err
	case state == cluster.StateUnreachable:
		return state, fmt.Errorf("the Docker engine of %s on host %s does not answer: run this command again when "+
			"it does", node.Name, node.Host)
	case state == cluster.StateMissing:
		return state, fmt.Errorf("%s has no container: `warren up` creates it", node.Name)
	case state == container.StatePaused:
		return state, fmt.Errorf("%s is paused: run `docker unpause %s` first", node.Name, node.Container)
	}
	return state, nil
}

// observeCluster returns the cluster state from the first agent that can list the queues. It starts with
// the agent of the preferred node.
func (m Maintenance) observeCluster(ctx context.Context, preferred topology.NodeOutput) (plan.State, error) {
	isPreferred := func(n topology.NodeOutput) bool { return n.Name == preferred.Name }
	nodes := append([]topology.NodeOutput{preferred},
		slices.DeleteFunc(slices.Clone(m.Cluster.Nodes()), isPreferred)...)
	return cluster.FirstAnswer(ctx, nodes, func(node topology.NodeOutput) (plan.State, error) {
		return m.Cluster.ObserveFromNode(ctx, node)
	})
}

// StartResult is the result of a start.
type StartResult struct {
	// Nodes contains the names of the started nodes.
	Nodes []string `json:"nodes"`
	// Leaders maps each node of the cluster to the number of quorum queues that it leads after the start.
	Leaders map[string]int `json:"leadersByNode"`
}

// Start starts nodes, waits until their replicas have caught up, balances the leaders of all quorum queues,
// and ends the alert silences that Stop or StopAll created.
func (m Maintenance) Start(ctx context.Context, nodes []topology.NodeOutput) (StartResult, error) {
	c := m.Cluster
	var result StartResult
	for _, node := range nodes {
		result.Nodes = append(result.Nodes, node.Name)
	}
	m.Progress.Printf("Starting %s.", strings.Join(result.Nodes, ", "))
	err := parallel.All(nodes, func(node topology.NodeOutput) error {
		if _, err := m.containerState(ctx, node); err != nil {
			return err
		}
		return c.Start(ctx, node.Container)
	})
	if err != nil {
		return result, err
	}

	running, err := m.countRunningNodes(ctx)
	if err != nil {
		return result, err
	}
	if 2*running <= len(c.Nodes()) {
		return result, fmt.Errorf("%s was started, but cannot serve without a majority of the nodes: run `warren "+
			"start --all`", nodes[0].Name)
	}
	group, groupCtx := errgroup.WithContext(ctx)
	for _, node := range nodes {
		group.Go(func() error { return c.AwaitServing(groupCtx, node) })
	}
	if err := group.Wait(); err != nil {
		return result, err
	}

	m.Progress.Printf("Waiting until the replicas have caught up.")
	if err := m.awaitReplicas(ctx, nodes); err != nil {
		return result, fmt.Errorf("%w. Run `warren doctor` to see what is wrong", err)
	}
	result.Leaders, err = m.balanceLeaders(ctx, nodes[0])
	if err != nil {
		return result, err
	}
	return result, m.endSilencesOf(ctx, nodes)
}

// EndSilences ends the alert silences of the nodes that serve clients again, and of the whole cluster.
func (m Maintenance) EndSilences(ctx context.Context) error {
	isDown := func(node topology.NodeOutput) bool { return !m.Cluster.Serves(ctx, node) }
	return m.endSilencesOf(ctx, slices.DeleteFunc(slices.Clone(m.Cluster.Nodes()), isDown))
}

// endSilencesOf ends the alert silences that Stop created for the given nodes, which must be running again.
// It also ends the silence that StopAll created for the whole cluster, because the cluster is serving
// clients again, even if some other node is still stopped.
func (m Maintenance) endSilencesOf(ctx context.Context, nodes []topology.NodeOutput) error {
	silenceComments := []string{clusterSilenceComment}
	for _, node := range nodes {
		silenceComments = append(silenceComments, nodeSilenceComment(node.Name))
	}
	return m.unsilence(ctx, silenceComments)
}

func (m Maintenance) countRunningNodes(ctx context.Context) (int, error) {
	running := 0
	for _, node := range m.Cluster.Nodes() {
		state, err := m.Cluster.State(ctx, node.Container)
		if err != nil {
			return 0, err
		}
		if state == container.StateRunning || state == container.StateRestarting {
			running++
		}
	}
	return running, nil
}

func (m Maintenance) awaitReplicas(ctx context.Context, nodes []topology.NodeOutput) error {
	names := make([]plan.NodeName, len(nodes))
	for i, node := range nodes {
		names[i] = plan.NodeName(node.NodeName)
	}
	return wait.WhileProgressing(ctx, stallTimeout, time.Second, "the replicas",
		func(ctx context.Context) error {
			state, err := m.observeCluster(ctx, nodes[0])
			if err != nil {
				return err
			}
			unmetConditions := plan.PendingCatchUp(state, m.Cluster.Desired(), names)
			if len(unmetConditions) == 0 {
				return nil
			}
			// The stage consists of the number of unmet conditions, and the sum of the log positions of the replicas
			// that are catching up. A change in either number counts as progress and restarts the timeout.
			stage := [2]int64{int64(len(unmetConditions)), state.CopyProgress(unmetConditions)}
			return wait.AtStage(stage, fmt.Errorf("the start is not complete until %s", unmetConditions[0]))
		})
}

// balanceLeaders transfers leadership of queues until the planner proposes no more transfers, and returns
// the number of leaders on each node. It observes the cluster from the preferred node if that node
// responds.
func (m Maintenance) balanceLeaders(
	ctx context.Context, preferred topology.NodeOutput,
) (map[string]int, error) {
	// Transfers are requested in batches, because each call must finish within the timeout of the command-line
	// tools.
	const batchSize = 100
	leaders := map[string]int{}
	err := wait.WhileProgressing(ctx, stallTimeout, time.Second, "balanced leaders",
		func(ctx context.Context) error {
			state, err := m.observeCluster(ctx, preferred)
			if err != nil {
				return err
			}
			transfers := plan.BalanceLeaders(state, m.Cluster.Desired())
			if pending := len(transfers); pending > 0 {
				m.Progress.Printf("Transferring %s.", english.Plural(pending, "leader"))
				var failures []error
				for batch := range slices.Chunk(transfers, batchSize) {
					failures = append(failures,
						m.Cluster.RabbitMQ().TransferLeadership(ctx, string(batch[0].Node), toLeadershipTransfers(batch)))
				}
				return wait.AtStage(pending,
					errors.Join(append(failures, fmt.Errorf("%d leaders still have to be transferred", pending))...))
			}
			for _, node := range m.Cluster.Nodes() {
				leaders[node.Name] = state.Leaders()[plan.NodeName(node.NodeName)]
			}
			return nil
		})
	return leaders, err
}

func toLeadershipTransfers(actions []plan.Action) []rabbitmq.Transfer {
	all := make([]rabbitmq.Transfer, len(actions))
	for i, action := range actions {
		all[i] = rabbitmq.Transfer{Queue: rabbitmq.QueueName(action.Queue), To: string(action.Target)}
	}
	return all
}
