package node

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/wait"
)

// This file keeps a replaced node out of its cluster. The old host of such a node still has its container and
// its data. Whenever the replacement is down, the other nodes would accept the old node, which would vote
// with logs that lack everything that the replacement has confirmed.
//
// The agents therefore tell each other the incarnations of all nodes. A node does not wait for the others
// before it boots, because it cannot join them before their Erlang VMs run, and their agents respond seconds
// earlier.

const (
	// eagerExchangeInterval is the time between two exchanges with another agent while this node is not
	// serving, and so may be about to join the other nodes. It is much shorter than a boot.
	eagerExchangeInterval = 500 * time.Millisecond
	// idleExchangeInterval is the time between two exchanges while this node is serving.
	idleExchangeInterval = 5 * time.Second
)

// followIncarnations exchanges incarnations with the other agents until ctx is done. It closes firstRound
// once each of them has responded or timed out.
func (a *Agent) followIncarnations(ctx context.Context, firstRound chan<- struct{}) {
	a.exchangeWithAll(ctx)
	close(firstRound)
	// Each agent has its own exchanges, so that an unreachable host does not delay the others.
	var inProgress sync.Map
	last := time.Now()
	for wait.Sleep(ctx, eagerExchangeInterval) == nil && !a.roster.isReplaced() {
		if a.healthState().serving() && time.Since(last) < idleExchangeInterval {
			continue
		}
		last = time.Now()
		for _, node := range a.exchangePartners() {
			if _, busy := inProgress.LoadOrStore(node, true); busy {
				continue
			}
			go func() {
				defer inProgress.Delete(node)
				a.exchangeWith(ctx, node)
			}()
		}
	}
}

// exchangePartners returns the other nodes to ask. Every node keeps the seeds informed, so a node that is
// serving only needs to ask those. It would otherwise keep looking up the names of removed nodes.
func (a *Agent) exchangePartners() []plan.NodeName {
	names := a.desired.Names()
	if !a.healthState().serving() {
		for name := range a.roster.known() {
			names = append(names, plan.NodeName(name))
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(n plan.NodeName) bool { return n == a.desired.Self })
}

func (a *Agent) exchangeWithAll(ctx context.Context) {
	var exchanges sync.WaitGroup
	for _, node := range a.exchangePartners() {
		exchanges.Go(func() { a.exchangeWith(ctx, node) })
	}
	exchanges.Wait()
}

func (a *Agent) exchangeWith(ctx context.Context, node plan.NodeName) {
	theirs, err := a.peers.ExchangeIncarnations(ctx, node.Host(), a.cookie, a.roster.known())
	if err != nil {
		return // The node is down, which other parts of the agent report.
	}
	_ = a.roster.learn(theirs) // The next exchange tries again, and the supervisor reports a failing disk.
}

// serveIncarnations is the other side of exchangeWith.
func (a *Agent) serveIncarnations(w http.ResponseWriter, r *http.Request) {
	theirs, err := peer.ParseIncarnations(r.Header.Get(peer.IncarnationsHeader), a.cookie)
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	_ = a.roster.learn(theirs) // See exchangeWith.
	w.Header().Set(peer.IncarnationsHeader, a.roster.known().Sign(a.cookie))
	w.WriteHeader(http.StatusNoContent)
}

// claimName must precede the start of RabbitMQ. It fails if the node has been replaced, and gives new data an
// incarnation.
func (a *Agent) claimName(ctx context.Context) error {
	select {
	case <-a.firstExchange:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	switch {
	case a.roster.isReplaced():
		return errReplaced
	case !a.roster.hasIncarnation():
		if err := a.roster.renew(time.Now()); err != nil {
			// A node must be able to boot on a full disk. It gets an incarnation at its next start.
			a.log.Warn("cannot record the incarnation of the node's data", "error", err)
		}
		return nil
	case a.data.exists():
		return nil
	default:
		// The node has lost or set aside its data, and is about to supersede every other node of its name. The
		// first exchange may be long ago.
		a.exchangeWithAll(ctx)
		return a.roster.renew(time.Now())
	}
}

// stayOut explains that the node has been replaced, and waits until the agent is stopped.
func (a *Agent) stayOut(stop <-chan struct{}) error {
	reason := fmt.Sprintf("%s has been replaced by a node with newer data, so it stays out of the cluster. "+
		"If this host is no longer in warren:hosts, remove the stack's containers from it. Otherwise, remove "+
		"this container and its outdated volume, and run `warren up`", a.desired.Self.Host())
	a.store.setPhase(peer.Preparing, reason)
	a.log.Error(reason)
	<-stop
	return errNotUp
}
