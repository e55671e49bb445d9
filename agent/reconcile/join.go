package reconcile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"sync"
	"time"

	"warren/internal/plan"
	"warren/internal/wait"
	"warren/topology"
)

// join makes a node a member of its cluster that has its replicas and serves clients.
func (j *job) join(ctx context.Context) error {
	var announcing sync.WaitGroup
	defer announcing.Wait()
	j.announceAddress(ctx, &announcing)
	state, err := j.converge(ctx)
	if err != nil {
		return err
	}
	j.takeLeaders(ctx, state)
	for _, step := range []struct {
		goal string
		try  func(context.Context) error
	}{
		{"answers AMQP clients", j.checkAMQP},
		{"presents its certificate", j.checkCertificates},
		{"has the stack's administrator", j.administratorImport()},
	} {
		if err := j.retry(ctx, fmt.Sprintf("%s %s", j.desired.Self, step.goal), step.try); err != nil {
			return err
		}
	}
	j.log.Info("the node is a member of its cluster, with its replicas", "node", j.desired.Self)
	return nil
}

// retry tries to reach a goal until that succeeds or ctx ends. Only the first error is logged.
func (j *job) retry(ctx context.Context, goal string, try func(context.Context) error) error {
	for first := true; ; first = false {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if first {
			j.log.Info("waiting: "+goal, "reason", err)
			j.report(JobStatus{Waiting: goal})
		}
		if err := wait.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

// announceAddress tells the nodes that serve at which address this node's host is. Their containers know
// the address from when they were created, and are replaced only after this node is a member. But it
// becomes one only with its replicas of streams. For these, the node of a stream's leader connects to this
// one by its name. The calls go on in the background.
func (j *job) announceAddress(ctx context.Context, calls *sync.WaitGroup) {
	address, err := netip.ParseAddr(j.desired.Address)
	if err != nil || !address.Is4() {
		return // all nodes are on one host
	}
	self := j.desired.Self.Host()
	for _, n := range j.observer.ObserveNodes(ctx).Nodes {
		if n.Name == j.desired.Self || n.State != plan.Serving {
			continue
		}
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			if err := j.rabbit.SetAddress(ctx, string(n.Name), self, address); err != nil {
				j.log.Warn("could not send this node's address to another node", "node", n.Name, "error", err)
			}
		})
	}
}

// takeLeaders makes the node the leader of its share of the quorum queues. A leader that can't be transferred
// stays where it is, which does no harm.
func (j *job) takeLeaders(ctx context.Context, state plan.State) {
	for from, transfers := range plan.TakeLeaders(state, j.desired) {
		j.log.Info("transferring queue leaders to this node", "queues", len(transfers), "from", from)
		if err := j.executor.Transfer(ctx, transfers); err != nil {
			j.log.Warn("could not transfer all queue leaders", "error", err)
		}
	}
}

// checkAMQP fails unless the node answers an AMQP client. An open port does not prove that: a node with wrong
// settings may accept connections and then close all of them.
func (j *job) checkAMQP(ctx context.Context) error {
	if !j.rabbit.Greets(ctx, string(j.desired.Self), topology.AMQPPort) {
		return errors.New("it closes their connections, and its log says why")
	}
	return nil
}

// checkCertificates fails unless the node uses the certificates that this job has handed over, if there are
// some: the one for clients, and the one for other nodes. A node that still uses an older one is told to read
// them again, which keeps its connections open.
func (j *job) checkCertificates(ctx context.Context) error {
	self := string(j.desired.Self)
	for port, file := range map[int]string{
		topology.AMQPTLSPort:      topology.CertificatePath,
		topology.DistributionPort: topology.InterNodePath,
	} {
		switch shown, err := j.rabbit.Presents(ctx, self, port, file); {
		case shown || errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		default:
			return errors.Join(errors.New("it has an older one, and is told to read its certificates again"),
				j.rabbit.ForgetCertificates(ctx, self))
		}
	}
	return nil
}

// administratorImport returns a function that creates the stack's administrator in the cluster, unless that
// was done before. An import that failed halfway is repeated, whatever is there of it.
func (j *job) administratorImport() func(context.Context) error {
	self, begun := string(j.desired.Self), false
	return func(ctx context.Context) error {
		users, err := os.ReadFile(topology.DefinitionsPath)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the cluster has its administrator from elsewhere
		}
		if err != nil {
			return err
		}
		if !begun {
			if done, err := j.rabbit.HasUsers(ctx, self, users); done || err != nil {
				return err
			}
		}
		begun = true
		return j.rabbit.ImportUsers(ctx, self, users)
	}
}
