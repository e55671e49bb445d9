package preflight

import (
	"cmp"
	"fmt"
	"slices"

	"warren/internal/plan"
	"warren/topology"
)

// AgentJobGeneration returns the generation of the join or reconcile job with the given host and container
// name. A generation is a label value that Warren changes in order to make Pulumi replace a container. See
// jobGeneration for when the generation of a job changes.
func (s *LiveState) AgentJobGeneration(host, container string, desired plan.Desired) string {
	return s.jobGeneration(ObjectKey{host, container}, s.HasWork(desired))
}

// ConfigJobGeneration returns the generation of the job that configures a load balancer. See jobGeneration
// for when it changes.
func (s *LiveState) ConfigJobGeneration(b topology.Balancer) string {
	return s.jobGeneration(ObjectKey{b.Host, b.ConfigJobName()}, false)
}

// HasWork reports whether the planner finds anything to do for the desired state: an action to perform, a
// condition to wait for, or a refusal. Waiting for leader elections and lagging replicas does not count,
// because a busy cluster has them all the time. Waiting for a stopped replica does count.
func (s *LiveState) HasWork(desired plan.Desired) bool {
	decision := plan.Plan(s.Observed, desired)
	observed := plan.NewEvaluator(s.Observed, desired)
	decision.Waiting = slices.DeleteFunc(decision.Waiting, func(c plan.Condition) bool {
		q, _ := observed.Queue(c.Queue)
		r, _ := q.ReplicaOn(c.Node)
		return c.Predicate == plan.QueueNotElecting || c.Predicate == plan.ReplicaCaughtUp && !r.Online.Is(false)
	})
	return !decision.Done()
}

// jobGeneration returns the generation of a job. The generation increases if the job has work to do, or if
// its last run did not succeed: it failed, was killed or is still running, or its container has been
// removed. Pulumi then replaces the job's container, which runs the job again.
func (s *LiveState) jobGeneration(key ObjectKey, hasWork bool) string {
	c := s.Containers[key]
	if c.ID == "" && len(s.networks) > 0 && !s.IsUnreachable(key.Host) {
		// The job's container is missing, but the stack has a network, so a deployment has at least begun. Even
		// an interrupted first deployment may have recorded the job in Pulumi's state, so the generation must be
		// new. renewalToken is, because it is higher than that of any earlier deployment.
		return s.renewalToken
	}
	return s.generation(key, hasWork || !c.Succeeded)
}

// HadSucceeded reports whether the named job on a host had already exited with status 0 before this
// deployment. id is the current ID of the job's container. If this deployment has replaced that container,
// the result is false.
func (s *LiveState) HadSucceeded(host, container, id string) bool {
	job := s.Containers[ObjectKey{host, container}]
	return job.ID == id && job.Succeeded
}

// Generation returns the generation of the named container on a host. A lost container, which no longer
// works and will not recover by itself, gets a new generation, which makes Pulumi replace it.
func (s *LiveState) Generation(host, container string) string {
	key := ObjectKey{host, container}
	return s.generation(key, s.Containers[key].Lost)
}

// NodeGeneration is like Generation for the container of a node. A container in which RabbitMQ has run never
// forms a new cluster, so it is also replaced if the operator has confirmed that the cluster is lost.
func (s *LiveState) NodeGeneration(cluster *topology.Cluster, n topology.Node, group Group) string {
	key := ObjectKey{n.Host, cluster.ContainerName(n)}
	return s.generation(key, s.Containers[key].Lost || s.lossConfirmed && group.Action.MayBootstrap.Is(true))
}

// TemplateGeneration returns the generation of a host's node template. That container never runs, so being
// stopped does not change its generation.
func (s *LiveState) TemplateGeneration(cluster *topology.Cluster, host string) string {
	return s.generation(ObjectKey{host, cluster.TemplateName()}, false)
}

// SettingsHaveRun reports whether a node had already booted with the current settings before this deployment,
// which is the case if it was created after the node template. id is the current ID of the template on the
// host. If this deployment has replaced the template, the settings are new, and the result is false.
func (s *LiveState) SettingsHaveRun(cluster *topology.Cluster, host, id string) bool {
	template := s.Containers[ObjectKey{host, cluster.TemplateName()}]
	for _, c := range s.Containers {
		if c.Role == topology.RoleNode && c.Created >= template.Created && !c.Lost {
			return template.ID == id
		}
	}
	return false
}

// generation returns the current generation of a container, or the next one if increment is true. A missing
// container may still be in Pulumi's state, so it gets this deployment's renewal token, a value that the
// state cannot contain. If the container must not be recreated in that way, as in a first deployment (see
// renewalTokenFor), it gets generation 1.
func (s *LiveState) generation(key ObjectKey, increment bool) string {
	c := s.Containers[key]
	if c.ID == "" {
		return cmp.Or(s.renewalTokenFor(key.Host, false), "1")
	}
	var last int
	_, _ = fmt.Sscan(c.Generation, &last) // A missing label counts as 0.
	if last == 0 {
		return "1"
	}
	if increment {
		last++
	}
	return fmt.Sprint(last)
}

// HadData returns the value of [topology.LabelHadData] for a node's container. True marks the container as
// unable to form a new cluster.
//
// The planner decides this in [plan.Action.MayBootstrap]. If that value is unknown, an existing container
// keeps its current mark, and a new container is marked. A lost container is treated like a new one,
// because it will be replaced and data may have been written since it was created.
//
// The planner allows a new cluster whenever it sees no data, but it cannot see the data of stopped nodes.
// Once the stack has formed a cluster, that permission therefore counts only if the operator has confirmed
// the loss.
func (s *LiveState) HadData(cluster *topology.Cluster, n topology.Node, group Group) bool {
	c, exists := s.Containers[ObjectKey{n.Host, cluster.ContainerName(n)}]
	mayBootstrap := group.Action.MayBootstrap
	if mayBootstrap.Is(true) && s.Last.Formed && !s.lossConfirmed {
		mayBootstrap = plan.Maybe[bool]{}
	}
	return !mayBootstrap.Or(exists && !c.HadData && !c.Lost)
}

// OpenFileLimit returns the open file limit of the running nodes on a host, or 0 if none is running. The
// limit of a container that is not running proves nothing, because it may be the reason why that container
// does not start.
func (s *LiveState) OpenFileLimit(cluster *topology.Cluster, host string) int {
	for _, n := range cluster.Nodes {
		if c := s.Containers[ObjectKey{host, cluster.ContainerName(n)}]; c.Running && c.OpenFiles > 0 {
			return c.OpenFiles
		}
	}
	return 0
}
