package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"warren/internal/atomicfile"
	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// stallTimeout is how long a job may run without progress. Progress means a new action, a new condition to
// wait for, or more data copied to a replica. The timeout is many times longer than a node with a lot of
// data takes to start. The total run time is not limited, because adding replicas to 1,000 queues, one at a
// time, can take a long time.
const stallTimeout = 15 * time.Minute

var (
	errStalled = fmt.Errorf("no progress for %s", stallTimeout)
	errRefused = errors.New("refused for the reasons above")
)

// JobStatus is the current state of a job. The job writes it to [topology.JobStatusPath], from where the
// deployment can read it even after the job has exited.
type JobStatus struct {
	// Waiting describes what the job is waiting for, if anything.
	Waiting string `json:"waiting,omitempty"`
	// Refusals contains the planner's reasons for not acting, if any.
	Refusals []plan.Refusal `json:"refusals,omitempty"`
}

// job is one run of a join job, which brings one node into the cluster, or of the reconcile job, which
// makes the cluster's members match the stack's nodes.
type job struct {
	desired  plan.Desired
	rabbit   *rabbitmq.Client
	executor *Executor
	observer *observe.Observer
	watchdog *watchdog
	log      *slog.Logger
}

// RunJob runs a join job, the reconcile job or a repair, depending on desired.Scope. It may run as PID 1 of
// its container, and therefore reaps child processes. It returns nil when the desired state is reached, and
// an error if the planner refuses or the job stalls. A job keeps no state between runs, so it can be killed
// and restarted at any time.
func RunJob(ctx context.Context, desired plan.Desired, cookie string, log *slog.Logger) error {
	var reaper Reaper
	go reaper.Reap()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	tools := rabbitmq.LocalTools{Start: reaper.Start, Wait: reaper.Wait}
	rabbit := rabbitmq.ForAgent(cookie, tools, nil)
	j := &job{
		desired:  desired,
		rabbit:   rabbit,
		executor: &Executor{RabbitMQ: rabbit, Tools: tools},
		log:      log,
		observer: observe.New(rabbit, peer.NewClient(nil), desired.Names()),
		watchdog: newWatchdog(func() { cancel(errStalled) }),
	}
	if desired.Scope == plan.ScopeJoin {
		return j.join(ctx)
	}
	if _, err := j.converge(ctx); err != nil || desired.Scope == plan.ScopeRepair {
		return err
	}
	log.Info("the cluster's members match the stack's nodes", "nodes", len(desired.Nodes))
	return nil
}

// converge runs a [Loop] until the desired state is reached, and returns the last observed state.
func (j *job) converge(ctx context.Context) (plan.State, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	guard := lossGuard{j.executor, j.rabbit.Evaluator, j.desired.AcceptLoss, j.log, fail}
	history := newRestartHistory(j.observer, guard)
	l := &Loop{
		Observer: history, Actor: history, Log: j.log,
		Desired:  func() plan.Desired { return j.desired },
		OnAction: func(action plan.Action) { j.watchdog.recordStep(action.String()) },
	}
	l.OnDecision = func(d plan.Decision) {
		j.report(JobStatus{Waiting: describeWaits(d.Waiting), Refusals: d.Refusals})
		j.watchdog.recordCopied(l.State.CopyProgress(d.Waiting))
	}
	decision, err := l.Run(ctx)
	if err == nil && len(decision.Refusals) > 0 {
		err = errRefused
	}
	return l.State, err
}

// report writes the job's status file, and tells the watchdog what the job is waiting for. A failure to
// write the file is only logged.
func (j *job) report(status JobStatus) {
	j.watchdog.recordStep(status.Waiting)
	if err := saveStatus(status); err != nil {
		j.log.Warn("cannot save the job's status", "error", err)
	}
}

// saveStatus replaces the job's status file atomically.
func saveStatus(status JobStatus) error {
	text, err := json.Marshal(status)
	if err != nil {
		return err
	}
	return atomicfile.Write(topology.JobStatusPath, text, 0o600)
}

// watchdog fires when a job has made no progress for stallTimeout.
type watchdog struct {
	timer *time.Timer
	// seenSteps contains the descriptions of the actions and waits that have already counted as progress.
	seenSteps map[string]bool
	// lastCopied is the last non-zero value that was passed to recordCopied.
	lastCopied int64
}

func newWatchdog(stalled func()) *watchdog {
	return &watchdog{timer: time.AfterFunc(stallTimeout, stalled), seenSteps: map[string]bool{}}
}

// recordStep records an action or a wait. Only the first occurrence of each description counts as progress,
// because a job may be repeating the same steps forever.
func (w *watchdog) recordStep(description string) {
	if !w.seenSteps[description] {
		w.seenSteps[description] = true
		w.timer.Reset(stallTimeout)
	}
}

// recordCopied records the result of [plan.State.CopyProgress], which is the sum of the log positions of
// the replicas that are catching up, or 0 if there are none. A result counts as progress if it is not 0 and
// differs from the last non-zero result.
func (w *watchdog) recordCopied(count int64) {
	if count != 0 && count != w.lastCopied {
		w.lastCopied = count
		w.timer.Reset(stallTimeout)
	}
}
