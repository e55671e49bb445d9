package rollout

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"

	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// damageTimeout is how long damage must last, without becoming less, before it fails a deployment.
	damageTimeout = 30 * time.Second
	// catchUpTimeout replaces damageTimeout while a replica is behind, because a busy disk can stall.
	catchUpTimeout = time.Minute
	// recoveryTimeout replaces damageTimeout while a node or a replica may be starting.
	recoveryTimeout = 3 * time.Minute
	// damagePollInterval is the pause between two observations of a damaged cluster.
	damagePollInterval = 2 * time.Second
)

// RepairBeforeStop repairs stopped replicas if the cluster cannot spare node n, or a queue has no majority.
// The join jobs of their nodes would do the same, but only run after n has been replaced. The repair runs in
// the container of n, so it cannot outlast that container.
func RepairBeforeStop(
	ctx context.Context, s *preflight.LiveState, docker engine.Group, cluster *topology.Cluster,
	group preflight.Group, n topology.Node,
) error {
	self := plan.NodeName(n.NodeName())
	desired := plan.Desired{
		Scope: plan.ScopeRepair, Stack: cluster.QualifiedStack(), Nodes: preflight.Nodes(cluster),
	}
	if _, moves := s.MovesFrom(n); moves || s.Node(n).State != plan.Serving || !s.HasWork(desired) {
		return nil
	}
	current, err := preflight.ObserveFrom(ctx, docker, cluster, n.Name, s.Last, s.Unreachable)
	if err != nil {
		return err
	}
	observed := plan.NewEvaluator(current.Observed, preflight.Desired(cluster, "", ""))
	if !observed.NeedsRepairBeforeStop(group.Action, self) || !observed.QueuesKnown ||
		!current.HasWork(desired) {
		return nil
	}
	text, err := json.Marshal(desired)
	if err != nil {
		return err
	}
	result, err := docker.On(n.Host).ExecWith(ctx, cluster.ContainerName(n), client.ExecCreateOptions{
		User: "rabbitmq",
		Env:  []string{"HOME=" + topology.DataPath, topology.DesiredVariable + "=" + string(text)},
		Cmd:  []string{topology.AgentPath, "run"},
	})
	if err == nil && result.ExitCode != 0 {
		return fmt.Errorf("exit status %d: %s", result.ExitCode, strings.TrimSpace(result.Stderr))
	}
	return err
}

// AwaitWhole returns an error that describes the cluster's damage, unless there is none or it soon ends. It
// ignores nodes on unreachable hosts, and calls warn for each node that someone has stopped deliberately.
func AwaitWhole(
	ctx context.Context, s *preflight.LiveState, docker engine.Group, cluster *topology.Cluster,
	warn progress.Func,
) error {
	var stopped []string
	err := awaitNoDamage(ctx, func() ([]plan.Refusal, error) {
		current, err := preflight.Observe(ctx, docker, cluster, s.Last, s.Unreachable...)
		if err != nil {
			return nil, err
		}
		desired := preflight.Desired(cluster, "", "")
		s.AddHostChanges(cluster, &desired)
		stopped = nil
		for _, n := range cluster.Nodes {
			// A backup or `warren stop` may have been waiting for the deployment to release the lock.
			key := preflight.ObjectKey{Host: n.Host, Name: cluster.ContainerName(n)}
			exitedCleanly := current.Containers[key].Succeeded
			if current.Node(n).Stopping || exitedCleanly {
				stopped = append(stopped, n.Name)
				desired.Unreachable = append(desired.Unreachable, plan.NodeName(n.NodeName()))
			}
		}
		if err := markCrashedQueues(ctx, current, docker, cluster); err != nil {
			return nil, fmt.Errorf("checking the classic queues: %w", err)
		}
		return plan.FindDamage(current.Observed, desired), nil
	})
	for _, name := range stopped {
		warn.Printf("%s has been stopped by another command, so its queues were not checked", name)
	}
	return err
}

// markCrashedQueues clears the leader of each durable classic queue whose process is gone. The management API
// can list such a queue as running.
func markCrashedQueues(
	ctx context.Context, s *preflight.LiveState, docker engine.Group, cluster *topology.Cluster,
) error {
	queues := s.Observed.Queues
	source := slices.IndexFunc(cluster.Nodes, func(n topology.Node) bool {
		return s.Node(n).Serves() && !s.IsUnreachable(n.Host)
	})
	isDurableClassic := func(q plan.Queue) bool { return q.Type == plan.Classic && q.Durable && !q.Exclusive }
	if source < 0 || !slices.ContainsFunc(queues, isDurableClassic) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, preflight.ObserveTimeout)
	defer cancel()
	n := cluster.Nodes[source]
	var crashed []plan.QueueID
	evaluate := docker.On(n.Host).Evaluator(cluster.ContainerName(n))
	if err := erlang.Node("crashed_queues", nil).Run(ctx, evaluate, &crashed); err != nil {
		return err
	}
	for i := range queues {
		if slices.Contains(crashed, queues[i].QueueID) {
			queues[i].Leader = ""
		}
	}
	return nil
}

// awaitNoDamage calls find until the nodes are undamaged, and every queue has been undamaged or absent at
// least once. It does not require that of all queues at the same time, because applications may keep
// declaring and deleting queues.
func awaitNoDamage(ctx context.Context, find func() ([]plan.Refusal, error)) error {
	// suspects contains the queues that have been damaged in every observation. It is nil until the queues
	// have been listed.
	var suspects map[plan.QueueID]bool
	behind := catchUpTracker{}
	lastProgress := time.Now()
	for {
		waited := time.Since(lastProgress)
		damage, err := find()
		if err == nil && !hasKind(damage, plan.QueuesUnknown) {
			damage = slices.DeleteFunc(damage, func(r plan.Refusal) bool {
				return suspects != nil && len(r.Queues) > 0 && !suspects[r.Queues[0]] || behind.hasCaughtUp(r)
			})
			if len(damage) == 0 {
				return nil
			}
			remaining := damagedQueues(damage)
			if advanced := behind.record(damage); advanced || suspects == nil || len(remaining) < len(suspects) {
				lastProgress, waited = time.Now(), 0
			}
			suspects = remaining
		}

		switch {
		case err != nil && waited >= recoveryTimeout:
			return fmt.Errorf("the cluster could not be checked after the deployment: %w", err)
		case err == nil && waited >= timeoutFor(damage):
			return fmt.Errorf("the settings and definitions have been applied, but the cluster is not whole:\n- %s",
				strings.Join(plan.DescribeDamage(damage), "\n- "))
		}
		if err := wait.Sleep(ctx, damagePollInterval); err != nil {
			return err
		}
	}
}

// timeoutFor returns how long the given damage may last without progress.
func timeoutFor(damage []plan.Refusal) time.Duration {
	switch {
	case hasKind(damage, plan.QueuesUnknown, plan.NodeNotServing, plan.QueueRecovering):
		return recoveryTimeout
	case hasKind(damage, plan.ReplicaBehind):
		return catchUpTimeout
	default:
		return damageTimeout
	}
}

// catchUpTracker contains the first target and the best position of each queue with replicas that are behind.
type catchUpTracker map[plan.QueueID]plan.CatchUp

// hasCaughtUp reports whether a notice only concerns entries that were written after it first appeared.
func (t catchUpTracker) hasCaughtUp(r plan.Refusal) bool {
	if r.Kind != plan.ReplicaBehind || r.CatchUp.NonVoter {
		return false
	}
	earlier, seen := t[r.Queues[0]]
	return seen && r.CatchUp.Position >= earlier.Target
}

// record reports whether any queue has begun to catch up, or has advanced towards its first target.
func (t catchUpTracker) record(damage []plan.Refusal) (advanced bool) {
	for _, r := range damage {
		if r.Kind != plan.ReplicaBehind {
			continue
		}
		switch earlier, seen := t[r.Queues[0]]; {
		case !seen:
			t[r.Queues[0]], advanced = r.CatchUp, true
		case earlier.Position < min(r.CatchUp.Position, earlier.Target):
			t[r.Queues[0]], advanced = plan.CatchUp{Position: r.CatchUp.Position, Target: earlier.Target}, true
		}
	}
	return advanced
}

func hasKind(damage []plan.Refusal, kinds ...plan.RefusalKind) bool {
	return slices.ContainsFunc(damage, func(r plan.Refusal) bool { return slices.Contains(kinds, r.Kind) })
}

func damagedQueues(damage []plan.Refusal) map[plan.QueueID]bool {
	queues := map[plan.QueueID]bool{}
	for _, r := range damage {
		for _, id := range r.Queues {
			queues[id] = true
		}
	}
	return queues
}
