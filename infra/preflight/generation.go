package preflight

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	cerrdefs "github.com/containerd/errdefs"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/topology"
)

// AgentJobGeneration returns the generation of a join or reconcile job, by its host and the name of its
// container: see jobGeneration.
func (s *LiveState) AgentJobGeneration(host, container string, desired plan.Desired) string {
	return s.jobGeneration(Place{host, container}, s.hasWork(desired))
}

// ConfigJobGeneration returns the generation of the job that configures a load balancer: see jobGeneration.
func (s *LiveState) ConfigJobGeneration(b topology.Balancer) string {
	return s.jobGeneration(Place{b.Host, b.ConfigJobName()}, false)
}

// hasWork reports whether the planner has something to do, to wait for or to refuse in a scope. An election
// and a replica that lags do not count: a busy cluster has these at any time.
func (s *LiveState) hasWork(desired plan.Desired) bool {
	decision := plan.Plan(s.Observed, desired)
	decision.Waiting = slices.DeleteFunc(decision.Waiting, func(c plan.Condition) bool {
		return c.Predicate == plan.QueueElected || c.Predicate == plan.ReplicaCaughtUp
	})
	return !decision.Done()
}

// jobGeneration returns the generation of a job. It grows, so that Pulumi replaces the job and it runs again,
// if there is work for it or its last run did not succeed: it failed, was killed, still runs, or was pruned.
func (s *LiveState) jobGeneration(at Place, work bool) string {
	c := s.Containers[at]
	if c.ID == "" && len(s.networks) > 0 && !s.IsUnreachable(at.Host) {
		return s.fresh // even an interrupted first deployment may have left it in the state
	}
	return s.generation(at, work || !c.Succeeded)
}

// Generation returns the generation of the container of that name on a host. One that is lost gets another,
// by which it is replaced.
func (s *LiveState) Generation(host, container string) string {
	at := Place{host, container}
	return s.generation(at, s.Containers[at].Lost)
}

// TrialGeneration returns the generation of the trial on a host, which is not meant to run.
func (s *LiveState) TrialGeneration(cluster *topology.Cluster, host string) string {
	return s.generation(Place{host, cluster.TrialContainerName()}, false)
}

// HasRun reports whether the settings of the trial on a host, which has that ID now, had run before this
// deployment: in the trial, or in a node that was made after it.
func (s *LiveState) HasRun(cluster *topology.Cluster, host, id string) bool {
	trial := s.Containers[Place{host, cluster.TrialContainerName()}]
	ran := trial.Succeeded
	for _, c := range s.Containers {
		ran = ran || c.Role == topology.RoleNode && c.Created >= trial.Created && !c.Lost
	}
	return ran && trial.ID == id
}

// generation returns the next generation of a container, or the one that it has. One that is not there may be
// known to the state, and gets a generation that the state has not.
func (s *LiveState) generation(at Place, next bool) string {
	c := s.Containers[at]
	if c.ID == "" {
		return cmp.Or(s.renewal(at.Host, false), "1")
	}
	var last int
	_, _ = fmt.Sscan(c.Generation, &last) // none is 0
	if last == 0 {
		return "1"
	}
	if next {
		last++
	}
	return fmt.Sprint(last)
}

// HadData reports whether the container of a node, of a group, is one that must not found a cluster. See
// [plan.Action.MayFound]. One that was stopped is replaced, and there may be data since it was made.
func (s *LiveState) HadData(cluster *topology.Cluster, n topology.Node, group Group) bool {
	c, exists := s.Containers[Place{n.Host, cluster.ContainerName(n)}]
	return !group.Action.MayFound.Or(exists && !c.HadData && !c.Lost)
}

// OpenFiles returns the limit on open files that the running nodes on a host have, or 0 if none is running.
// The limit of another container proves nothing: it may be the reason why that container does not start.
func (s *LiveState) OpenFiles(cluster *topology.Cluster, host string) int {
	for _, n := range cluster.Nodes {
		if c := s.Containers[Place{host, cluster.ContainerName(n)}]; c.Running && c.OpenFiles > 0 {
			return c.OpenFiles
		}
	}
	return 0
}

// CancelReconcile kills the reconcile job of an earlier deployment that was interrupted. Otherwise the job
// might remove nodes that this deployment adds.
func (s *LiveState) CancelReconcile(ctx context.Context, docker engine.Group) error {
	for at, c := range s.Containers {
		if !c.Running || c.Role != topology.RoleReconcileJob {
			continue
		}
		err := docker.On(at.Host).Kill(ctx, c.ID, "KILL")
		if err != nil && !cerrdefs.IsNotFound(err) && !cerrdefs.IsConflict(err) { // it does not run any more
			return fmt.Errorf("end %s of an earlier deployment: %w", at.Name, err)
		}
	}
	return nil
}
