package reconcile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"warren/agent/peer"
	"warren/agent/plan"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// watchInterval is the time between two looks at a node that is a member, in a stack of three nodes.
	watchInterval = 5 * time.Second
	// greetInterval is the time between two attempts to connect to a node that serves.
	greetInterval = time.Second
)

// Membership makes a node a member of its cluster, with its replicas. Then it watches the node until ctx
// ends. It starts again if the node turns out to have founded a cluster of its own.
func (h *Job) Membership(ctx context.Context) {
	result, reached := h.before()
	settled := reached
	for {
		if !reached {
			var ok bool
			if result, ok = h.makeMember(ctx); !ok {
				return
			}
		}
		h.reached(result)
		if result.Phase != peer.Done {
			break
		}
		h.log.Info("the node is a member of its cluster, with its replicas", "node", h.desired.Self)
		var strayed bool
		result.Reason, strayed = h.watch(ctx, settled)
		if ctx.Err() != nil {
			break
		}
		if !strayed {
			result.Phase = peer.Lost
			h.log.Warn("the membership is lost", "reason", result.Reason)
			h.reached(result)
			break
		}
		h.log.Warn("the node has founded a cluster of its own, and is moved", "node", h.desired.Self)
		reached = false
	}
	<-ctx.Done()
}

// makeMember makes the node a member, or returns why that was refused. It returns false if ctx ends before.
func (h *Job) makeMember(ctx context.Context) (Result, bool) {
	h.announceAddress(ctx)
	decision, seen, ok := h.bringAbout(ctx)
	if !ok {
		return Result{}, false
	}
	if len(decision.Refusals) > 0 {
		return Result{Phase: peer.Refused, Refusals: decision.Refusals, Notices: decision.Notices}, true
	}
	h.takeLeaders(ctx, seen)
	ready := h.awaitGreeting(ctx) && h.awaitCertificate(ctx) && h.giveAdministrator(ctx)
	return Result{Phase: peer.Done, Notices: decision.Notices}, ready
}

// takeLeaders makes the node the leader of its share of the quorum queues. A leader that can't be transferred
// stays where it is, which does no harm.
func (h *Job) takeLeaders(ctx context.Context, seen plan.State) {
	for from, transfers := range plan.TakeLeaders(seen, h.desired) {
		h.log.Info("transferring queue leaders to this node", "queues", len(transfers), "from", from)
		if err := h.actor().Transfer(ctx, transfers); err != nil {
			h.log.Warn("could not transfer all queue leaders", "error", err)
		}
	}
}

// awaitGreeting waits until the node answers an AMQP client. An open port does not prove that: a node with
// wrong settings may accept connections and then close all of them. It returns false if ctx ends first.
func (h *Job) awaitGreeting(ctx context.Context) bool {
	for !h.rabbit.Greets(ctx, string(h.desired.Self), topology.AMQPPort) {
		h.board.Set(peer.Working, fmt.Sprintf("%s closes the connections of clients: its log says why",
			h.desired.Self))
		if wait.Sleep(ctx, greetInterval) != nil {
			return false
		}
	}
	return true
}

// awaitCertificate waits until the node uses the certificate that this membership has handed over, if there
// is one. If the node still uses an older one, it is told to read its certificates again, which keeps open
// connections. It returns false if ctx ends first.
func (h *Job) awaitCertificate(ctx context.Context) bool {
	for {
		shown, err := h.presentsCertificates(ctx)
		if shown {
			return true
		}
		reason := fmt.Sprintf("%s does not present its certificate: its log says why", h.desired.Self)
		if err == nil {
			h.log.Info("the node reads its certificate again", "node", h.desired.Self)
			err = h.rabbit.ForgetCertificates(ctx, string(h.desired.Self))
		}
		h.complain(reason, err)
		if wait.Sleep(ctx, greetInterval) != nil {
			return false
		}
	}
}

// giveAdministrator creates the stack's administrator in the cluster, unless that was done before. It returns
// false if ctx ends first.
func (h *Job) giveAdministrator(ctx context.Context) bool {
	self, begun := string(h.desired.Self), false
	for {
		given, err := os.ReadFile(topology.DefinitionsPath)
		if errors.Is(err, fs.ErrNotExist) {
			return true // the cluster has its administrator from elsewhere
		}
		done := false
		if err == nil && !begun {
			done, err = h.rabbit.HasUsers(ctx, self, given)
		}
		if err == nil && !done { // one that failed halfway is repeated, whatever is there of it
			begun = true
			err = h.rabbit.ImportUsers(ctx, self, given)
		}
		if err == nil {
			return true
		}
		h.complain(self+" does not take the administrator", err)
		if wait.Sleep(ctx, greetInterval) != nil {
			return false
		}
	}
}

// complain says what is tried in vain. The error goes to the log, once: its text may differ each time, as if
// there were progress.
func (h *Job) complain(reason string, err error) {
	if h.board.Status().Reason != reason && err != nil {
		h.log.Warn(reason, "error", err)
	}
	h.board.Set(peer.Working, reason)
}

// presentsCertificates tells whether the node uses the certificates that it was given: the one for clients,
// and the one for other nodes if there is one.
func (h *Job) presentsCertificates(ctx context.Context) (bool, error) {
	for _, at := range []struct {
		port int
		file string
	}{
		{topology.AMQPTLSPort, topology.CertificatePath},
		{topology.DistributionPort, topology.InterNodePath},
	} {
		shown, err := h.rabbit.Presents(ctx, string(h.desired.Self), at.port, at.file)
		if !shown && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
	}
	return true, nil
}

// watch returns why the node has lost its membership, or an empty text when ctx ends. A node that is stopped
// or can't be reached is still a member. strayed tells that the node has founded a cluster of its own, before
// it ever settled in that of the others.
func (h *Job) watch(ctx context.Context, settled bool) (reason string, strayed bool) {
	wasDown := false
	// Every membership asks all nodes.
	interval := watchInterval * time.Duration(max(1, len(h.desired.Nodes)/3))
	for wait.Sleep(ctx, interval) == nil {
		view := h.observer.Glance(ctx)
		self, _ := view.Node(h.desired.Self)
		switch {
		case ctx.Err() != nil:
			return "", false
		case self.Running() && plan.NewEvaluator(view, h.desired).InOtherCluster(self):
			return fmt.Sprintf("%s is in another cluster than the others", self.Name), !settled
		case self.Member.Is(false) && mostRun(view, len(h.desired.Nodes)):
			return fmt.Sprintf("%s was removed from its cluster", self.Name), false
		case self.State != plan.Serving:
			wasDown = true
		case wasDown:
			if lacks, settled := h.lacks(ctx); settled {
				wasDown = false
				if lacks {
					return fmt.Sprintf("%s came back without its replicas", self.Name), false
				}
			}
		}
		settled = settled || self.State == plan.Serving && plan.JoinIsFinal(self, h.desired)
	}
	return "", false
}

// lacks tells whether a node that was down is missing something that only a new membership restores. settled
// is false as long as nobody can tell.
func (h *Job) lacks(ctx context.Context) (lacks, settled bool) {
	decision := plan.Plan(h.observer.Look(ctx), h.desired)
	for _, action := range decision.Actions {
		h.log.Warn("the node needs a deployment", "for", action.String())
	}
	return len(decision.Actions) > 0, len(decision.Actions) > 0 || len(decision.Waiting) == 0
}

// mostRun tells whether most of the stack's nodes run, so that their word about members counts.
func mostRun(view plan.State, nodes int) bool {
	running := 0
	for _, n := range view.Nodes {
		if n.Running() && n.ClusterID.Is(view.ClusterID) {
			running++
		}
	}
	return 2*running > nodes
}
