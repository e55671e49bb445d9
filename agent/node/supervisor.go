package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"warren/internal/atomicfile"
	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// superviseInterval is the time between two decisions about repairs.
	superviseInterval = time.Second
	// diskCheckInterval is the time between two checks of the disk while the node has a problem.
	diskCheckInterval = 5 * time.Second
	// recheckInterval is the additional pause after a restart of the node has turned out to be unsafe or
	// unnecessary. Finding that out takes a second of CPU time.
	recheckInterval = 20 * time.Second
	// brokenShutdownTimeout is how long a node without its Raft system may take to shut down before it is
	// killed. Its connections wait for queues that no longer exist.
	brokenShutdownTimeout = 20 * time.Second
)

// supervisor observes the problems of a node, and carries out the repairs that planRepairs decides on.
type supervisor struct {
	*Agent
	history repairHistory
	// historyErr is set until the history has been read.
	historyErr error
	// failures maps the keys of current problems to the error of their last repair.
	failures map[string]string
	// obstacles maps the keys of current problems to the obstacle that was last logged.
	obstacles map[string]string
	// diskErr is the result of the last check of the disk, which finished at diskCheckedAt.
	diskErr       error
	diskCheckedAt time.Time
}

// newSupervisor returns a supervisor that continues the history on the node's volume.
func newSupervisor(a *Agent) *supervisor {
	s := &supervisor{Agent: a}
	s.loadHistory()
	return s
}

// loadHistory reads the history. It only gives up on an unreadable file once all attempts in that file must
// have expired, because a new history renews the budget.
func (s *supervisor) loadHistory() {
	s.history, s.historyErr = readRecord[repairHistory](s.data.repairsFile())
	s.store.setRepairs(s.history.Totals)
	if s.historyErr == nil {
		return
	}
	info, err := os.Stat(s.data.repairsFile())
	if err == nil && time.Since(info.ModTime()).Abs() >= repairWindow {
		s.log.Warn("cannot read the history of repairs, and starting a new history", "error", s.historyErr)
		s.historyErr = nil
	}
}

// run repairs the node until ctx is done, or until the node must be restarted. In that case, it sends the
// reason to restart.
func (s *supervisor) run(ctx context.Context, restart chan<- peer.ProblemKind) {
	for wait.Sleep(ctx, superviseInterval) == nil {
		if s.historyErr != nil {
			s.loadHistory()
		}
		s.publishDiskError()
		due := s.decide(ctx)
		if len(due) == 0 {
			continue
		}
		// An attempt is recorded before it is made, so that it counts even if it kills the node.
		if err := s.recordAttempts(due); err != nil {
			s.log.Warn("cannot record a repair, and postponing it", "error", err)
			continue
		}
		if i := slices.IndexFunc(due, problem.needsNodeRestart); i >= 0 {
			restart <- due[i].Kind
			return
		}
		s.repair(ctx, due)
	}
}

// decide observes the node, publishes its problems, and returns the problems to repair now.
func (s *supervisor) decide(ctx context.Context) []problem {
	var current situation
	s.observe(&current)
	repairs := planRepairs(current)
	if checked := repairs.Due; len(checked) > 0 {
		s.checkSafety(ctx, &current, checked)
		// The checks take time, during which the node may have recovered or been drained.
		s.observe(&current)
		repairs = planRepairs(current)
		repairs.Due = slices.DeleteFunc(repairs.Due, func(p problem) bool {
			return !slices.ContainsFunc(checked, func(c problem) bool { return c.Kind == p.Kind })
		})
	}
	s.publish(repairs.Problems)
	if current.RestartError != nil && len(repairs.Due) == 0 {
		_ = wait.Sleep(ctx, recheckInterval) // The caller checks ctx.
	}
	return repairs.Due
}

// observe fills in the parts of a situation that the agent has in memory.
func (s *supervisor) observe(current *situation) {
	health := s.healthState()
	current.Now = time.Now()
	current.History, current.HistoryError = s.history, s.historyErr
	current.Disabled = os.Getenv(topology.AutoRepairVariable) == "false"
	current.OutOfService = health.Stopping || health.Inspection.State == appDrained ||
		health.Inspection.State == appStopped
	current.InMinority = health.Pulse != nil && health.Pulse.inMinority()
	current.Starved = health.Inspection.Starved
	current.Problems = append(slices.Clone(health.Inspection.Problems),
		problem{Problem: peer.Problem{Kind: peer.VMFrozen}, Sightings: health.FrozenProbes})
	if s.isBooting() {
		current.Problems = append(current.Problems, health.Boot.problem())
	}
}

// checkSafety fills in the parts of a situation that must be checked before the given repairs. It also logs
// the diagnostics that a restart of the node would destroy.
func (s *supervisor) checkSafety(ctx context.Context, current *situation, due []problem) {
	current.DiskError = s.diskError(superviseInterval)
	i := slices.IndexFunc(due, problem.needsNodeRestart)
	if i < 0 || current.DiskError != nil {
		return
	}
	p := due[i]
	peers := s.servingPeers(ctx)
	current.NoPeerServes = len(peers) == 0
	if current.obstacleTo(p) != "" {
		return
	}

	sample := s.diagnose(ctx)
	s.problemLog(p).Warn("diagnostics", "node", sample, "freeDisk", s.data.freeDisk())
	switch {
	case p.Kind == peer.VMFrozen && sample.Err == nil:
		current.RestartError = errors.New("the Erlang VM still responds to commands")
	case p.Kind == peer.BootStalled && !standsStill(s.healthState().Boot.last, sample):
		current.RestartError = errors.New("the boot has made progress")
	case p.isHang():
		current.RestartError = s.checkLoss(ctx, p, s.peerEvaluator(peers))
	default:
		current.RestartError = s.checkLoss(ctx, p, s.ownEvaluator())
	}
}

// publishDiskError puts the result of checkDisk into the agent's status, so that a deployment follows the
// same rule as the agent, even if the agent itself is not going to repair anything.
func (s *supervisor) publishDiskError() {
	if health := s.healthState(); len(health.Inspection.Problems) == 0 && health.RaftStoppedFor == 0 {
		s.store.setDiskError(nil)
		return
	}
	s.store.setDiskError(s.diskError(diskCheckInterval))
}

// diskError returns the result of checkDisk, and reuses a result that is more recent than maxAge.
func (s *supervisor) diskError(maxAge time.Duration) error {
	if time.Since(s.diskCheckedAt) >= maxAge {
		s.diskErr = s.checkDisk()
		s.diskCheckedAt = time.Now()
	}
	return s.diskErr
}

// checkDisk returns an error unless the node's disk has room for a recovery, and a file can be written and
// synced.
func (s *supervisor) checkDisk() error {
	if needed := s.data.spaceForRecovery(); s.data.freeDisk() < needed {
		return fmt.Errorf("the disk has less than %d MiB free", needed>>20)
	}
	testFile := filepath.Join(s.data.volumePath, "warren-disk-check")
	if err := atomicfile.Write(testFile, []byte("test"), 0o600); err != nil {
		return fmt.Errorf("a test write to the disk has failed: %w", err)
	}
	return os.Remove(testFile)
}

// checkLoss returns an error if the repair of a problem must wait, because it would discard messages. It
// logs the queues whose loss is unavoidable. source evaluates the query.
func (s *supervisor) checkLoss(ctx context.Context, p problem, source erlang.Evaluator) error {
	err := observe.Restart{
		Node: s.desired.Self, Evaluate: source,
		AlreadyStopped: p.Kind != peer.RaftSystemStopped, Unresponsive: p.isMetadataSystem(),
		Warn: func(line string) { s.log.Warn("messages may be dropped", "kind", p.Kind, "detail", line) },
	}.Check(ctx)
	if err != nil {
		return lossError{err}
	}
	return nil
}

// ownEvaluator returns the evaluator for the agent's own node.
func (s *supervisor) ownEvaluator() erlang.Evaluator {
	return s.rabbit.Evaluator(string(s.desired.Self))
}

// peerEvaluator returns the evaluator for one of the serving peers. If there is none, every evaluation fails.
func (s *supervisor) peerEvaluator(serving []peer.Node) erlang.Evaluator {
	if len(serving) > 0 {
		return s.rabbit.Evaluator(serving[0].Name)
	}
	return func(context.Context, string) (string, error) {
		return "", errors.New("no other node is serving clients")
	}
}

// recordAttempts adds repairs to the history, the metrics and the log.
func (s *supervisor) recordAttempts(due []problem) error {
	history := s.history.withAttempts(due, time.Now())
	if err := writeRecord(s.data.repairsFile(), history); err != nil {
		return err
	}
	s.history = history
	s.store.setRepairs(history.Totals)
	for _, p := range due {
		s.problemLog(p).Warn("repairing", "attempt", p.Attempts+1, "budget", repairBudget)
	}
	return nil
}

// repair makes the repairs that take place inside the running node.
func (s *supervisor) repair(ctx context.Context, due []problem) {
	if i := slices.IndexFunc(due, func(p problem) bool { return p.Kind == peer.VHostStopped }); i >= 0 {
		if err := s.checkLoss(ctx, due[i], s.ownEvaluator()); err != nil {
			return // The queues have already stopped, so this only happens if ctx is done.
		}
	}
	var failed []struct {
		problem
		Error string `json:"error"`
	}
	err := erlang.Repair("repair", due).Run(ctx, s.ownEvaluator(), &failed)
	if err != nil {
		s.log.Warn("the repair has failed", "error", err)
	}
	for _, p := range failed {
		s.problemLog(p.problem).Warn("the repair has failed", "error", p.Error)
		s.failures[p.key()] = p.Error
	}

	// Until the next inspection, the repaired problems would still be reported, and use up their budget.
	finished := time.Now()
	inspectedAgain := func(context.Context) error {
		if s.healthState().Inspection.WrittenAt.Before(finished) {
			return errors.New("the last inspection is older than the repair")
		}
		return nil
	}
	// After this timeout, the old inspection has expired.
	_ = wait.Within(ctx, inspectionLifetime, superviseInterval, "the next inspection", inspectedAgain)
}

// publish puts the problems into the agent's status and metrics, and logs each new obstacle.
func (s *supervisor) publish(problems []problem) {
	failures, obstacles := map[string]string{}, map[string]string{}
	var blocked, pending []peer.Problem
	for _, p := range problems {
		key := p.key()
		failures[key], obstacles[key] = s.failures[key], p.Obstacle
		p.Detail = cmp.Or(p.Detail, failures[key])
		if p.Obstacle == "" {
			pending = append(pending, p.Problem)
			continue
		}
		blocked = append(blocked, p.Problem)
		if p.Obstacle != s.obstacles[key] {
			s.problemLog(p).Warn("not repairing", "reason", p.Obstacle)
		}
	}
	s.failures, s.obstacles = failures, obstacles
	s.store.setProblems(append(blocked, pending...))
}

// problemLog returns a logger whose entries name a problem.
func (s *supervisor) problemLog(p problem) *slog.Logger {
	log := s.log.With("kind", p.Kind)
	if p.VHost != "" {
		log = log.With("vhost", p.VHost)
	}
	if p.Name != "" {
		log = log.With("name", p.Name)
	}
	if p.Rebuild {
		log = log.With("rebuild", true)
	}
	return log
}

// exitForRepair returns the error with which the agent exits, so that the Docker engine restarts the
// container. The exit kills the Erlang VM. A VM that still works first gets a chance to close its files and
// connections.
func (a *Agent) exitForRepair(ctx context.Context, reason peer.ProblemKind) error {
	if reason == peer.RaftSystemStopped {
		ctx, cancel := context.WithTimeout(ctx, brokenShutdownTimeout)
		defer cancel()
		if err := a.Stop(ctx); err != nil {
			a.log.Warn("killing RabbitMQ", "error", err)
		}
	}
	return fmt.Errorf("restarting the node as a repair: %s", reason)
}
