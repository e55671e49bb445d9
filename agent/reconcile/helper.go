package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"

	"warren/agent/observe"
	"warren/agent/peer"
	"warren/agent/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// This file has the agents that run in containers of their own: one for the membership of each node, and
// one for the formation of the cluster. Each does its work once. After that it only watches, so that it never
// undoes what an operator changes by hand. It remembers its result when its container restarts.

// Job is the agent for one scope.
type Job struct {
	desired  plan.Desired
	children Children
	tools    rabbitmq.LocalTools
	rabbit   *rabbitmq.Client
	peers    *peer.Client
	observer *observe.Observer
	board    *peer.Server
	state    string
	log      *slog.Logger
}

// NewJob returns the helper for what is desired.
func NewJob(desired plan.Desired, cookie string, log *slog.Logger) *Job {
	h := &Job{
		desired: desired, log: log, board: peer.NewServer(peer.Working, nil),
		peers: peer.NewClient(nil),
		state: topology.HelperResultPath,
	}
	h.tools = rabbitmq.LocalTools{Start: h.children.Start, Wait: h.children.Wait}
	h.rabbit = rabbitmq.ForAgent(cookie, h.tools, nil)
	h.observer = observe.New(h.rabbit, h.peers, desired.Names())
	return h
}

// Reap waits for what command-line tools leave behind. The helper is the first process of its container. It
// never returns.
func (h *Job) Reap() { h.children.Reap() }

// Serve answers other agents until ctx ends.
func (h *Job) Serve(ctx context.Context) error {
	return h.board.Serve(ctx, Port(h.desired.Scope))
}

// Port is where the agent with a scope answers.
func Port(scope plan.Scope) int {
	if scope == plan.ScopeReconcile {
		return topology.FormationPort
	}
	return topology.AgentPort
}

// Result is what a helper has achieved, or why it could not. The engine asks for it when a health check
// fails.
type Result struct {
	Phase    peer.Phase     `json:"phase"`
	Reason   string         `json:"reason,omitempty"`
	Refusals []plan.Refusal `json:"refusals,omitempty"`
	Notices  []plan.Refusal `json:"notices,omitempty"`
}

// reached publishes a result, and saves it for the time after a restart of the container.
func (h *Job) reached(result Result) {
	text, err := json.Marshal(result)
	if err == nil {
		err = os.WriteFile(h.state, text, 0o600)
	}
	if err != nil {
		h.log.Warn("can't save the result", "error", err)
	}
	h.board.SetResult(result)
	h.board.Set(result.Phase, result.Reason)
}

// before returns the result that was saved before the container restarted.
func (h *Job) before() (Result, bool) {
	var result Result
	text, err := os.ReadFile(h.state)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			h.log.Warn("can't read the saved result", "error", err)
		}
		return result, false
	}
	return result, json.Unmarshal(text, &result) == nil && result.Phase != peer.Working
}

func (h *Job) actor() *Executor {
	return &Executor{RabbitMQ: h.rabbit, Tools: h.tools}
}

// bringAbout looks, decides and acts until all is as desired, or something is refused. It also returns what
// it has seen last, and false if ctx ends before.
func (h *Job) bringAbout(ctx context.Context) (decision plan.Decision, seen plan.State, ok bool) {
	var l *Loop
	l = &Loop{
		Observer: h.observer,
		Actor:    h.actor(),
		Desired:  func() plan.Desired { return h.desired },
		Decided: func(d plan.Decision) {
			waits := ""
			if len(d.Waiting) > 0 {
				waits = Waits(d.Waiting)
			}
			h.board.SetResult(Result{Phase: peer.Working, Reason: waits, Refusals: d.Refusals, Notices: d.Notices})
			h.board.Set(peer.Working, waits)
			h.board.SetCopied(l.Seen.Copied(d.Waiting))
		},
		// A health check sees progress by it.
		Doing: func(action plan.Action) { h.board.Set(peer.Working, action.String()) },
		Log:   h.log,
	}
	decision, err := l.Run(ctx)
	return decision, l.Seen, err == nil
}
