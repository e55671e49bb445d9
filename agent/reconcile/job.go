package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// stallTimeout is how long a job may work without progress: without doing or waiting for something new, or
// getting further with replicas that are copied. It is many times what a node with much data takes to start.
// How long the whole takes does not matter: 1,000 queues get their replicas one after the other.
const stallTimeout = 15 * time.Minute

var (
	errStalled = fmt.Errorf("no progress for %s", stallTimeout)
	errRefused = errors.New("refused for the reasons above")
)

// JobStatus is how far a job is. The job keeps it at [topology.JobStatusPath], where the deployment reads it,
// also after the job has ended.
type JobStatus struct {
	// Waiting says what the job waits for, if it does.
	Waiting  string         `json:"waiting,omitempty"`
	Refusals []plan.Refusal `json:"refusals,omitempty"`
}

// job is one run of a join job or of the reconcile job.
type job struct {
	desired  plan.Desired
	rabbit   *rabbitmq.Client
	executor *Executor
	observer *observe.Observer
	progress *progress
	log      *slog.Logger
}

// RunJob runs a join job or the reconcile job, as the scope says, in the first process of a container. It
// returns nil when all is as desired, and an error if something is refused or makes no progress. A job keeps
// nothing between two runs, so it can be killed and run again at any time.
func RunJob(ctx context.Context, desired plan.Desired, cookie string, log *slog.Logger) error {
	var children Reaper
	go children.Reap()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	tools := rabbitmq.LocalTools{Start: children.Start, Wait: children.Wait}
	rabbit := rabbitmq.ForAgent(cookie, tools, nil)
	j := &job{
		desired: desired, rabbit: rabbit, executor: &Executor{RabbitMQ: rabbit, Tools: tools}, log: log,
		observer: observe.New(rabbit, peer.NewClient(nil), desired.Names()),
		progress: newProgress(func() { cancel(errStalled) }),
	}
	if desired.Scope == plan.ScopeJoin {
		return j.join(ctx)
	}
	_, err := j.converge(ctx)
	if err == nil {
		log.Info("the cluster consists of the stack's nodes", "nodes", len(desired.Nodes))
	}
	return err
}

// converge observes, decides and acts until all is as desired, and returns the last state of the cluster.
func (j *job) converge(ctx context.Context) (plan.State, error) {
	l := &Loop{
		Observer: j.observer, Actor: j.executor, Log: j.log,
		Desired:  func() plan.Desired { return j.desired },
		OnAction: func(action plan.Action) { j.progress.step(action.String()) },
	}
	l.OnDecision = func(d plan.Decision) {
		j.report(JobStatus{Waiting: describeWaits(d.Waiting), Refusals: d.Refusals})
		j.progress.copied(l.State.Copied(d.Waiting))
	}
	decision, err := l.Run(ctx)
	if err == nil && len(decision.Refusals) > 0 {
		err = errRefused
	}
	return l.State, err
}

// report replaces the job's status in one step.
func (j *job) report(status JobStatus) {
	j.progress.step(status.Waiting)
	const temporary = topology.JobStatusPath + ".new"
	text, err := json.Marshal(status)
	if err == nil {
		err = errors.Join(os.WriteFile(temporary, text, 0o600), os.Rename(temporary, topology.JobStatusPath))
	}
	if err != nil {
		j.log.Warn("can't save the job's status", "error", err)
	}
}

// progress is a watchdog that fires when a job has made no progress for stallTimeout.
type progress struct {
	timer *time.Timer
	steps map[string]bool
	count int64
}

func newProgress(stalled func()) *progress {
	return &progress{timer: time.AfterFunc(stallTimeout, stalled), steps: map[string]bool{}}
}

// step notes what is done or waited for. Only the first time is progress: a job may go in circles.
func (p *progress) step(what string) {
	if !p.steps[what] {
		p.steps[what] = true
		p.timer.Reset(stallTimeout)
	}
}

// copied notes how far the replicas are that are being copied, or 0 if none was looked at. Any other number
// than before is progress.
func (p *progress) copied(count int64) {
	if count != 0 && count != p.count {
		p.count = count
		p.timer.Reset(stallTimeout)
	}
}
