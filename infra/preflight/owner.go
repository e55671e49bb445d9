package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/topology"
)

// resource is a container, volume or network of the stack.
type resource struct {
	what   string
	labels map[string]string
}

// Foreign reports whether the labels of a resource name another state than the one that owner identifies.
func Foreign(labels map[string]string, owner string) bool {
	made := labels[topology.LabelOwner]
	return made != "" && made != owner
}

// ownerOf returns the owner of a resource that belongs to another state; empty if it belongs to this one. A
// resource without an owner, such as a volume that was restored by hand, belongs to a state that was
// deployed.
func (l LastDeployment) ownerOf(r resource, owner string) string {
	switch made := r.labels[topology.LabelOwner]; {
	case Foreign(r.labels, owner):
		return made
	case made == "" && !l.Deployed:
		return "unknown"
	}
	return ""
}

// owned returns the view with the owner of each node, compared with the state that owner identifies. foreign
// are resources of another state that belong to no node.
func (s *LiveState) owned(owner string) (view plan.State, foreign []string) {
	view = s.Observed
	view.Nodes = slices.Clone(view.Nodes)
	for i := range view.Nodes {
		view.Nodes[i].Owner = plan.Known(owner)
	}
	if owner == "" {
		return view, nil
	}
	for _, t := range s.resources {
		other := s.Last.ownerOf(t, owner)
		if other == "" {
			continue
		}
		i := slices.IndexFunc(view.Nodes, func(n plan.Node) bool {
			return n.Name.Host() == t.labels[topology.LabelNode]
		})
		if i >= 0 {
			view.Nodes[i].Owner = plan.Known(other)
		} else {
			foreign = append(foreign, t.what)
		}
	}
	return view, foreign
}

// foreignProblem says that there are things which another state made.
func foreignProblem(things []string) string {
	return fmt.Sprintf("the engine has the %s, which another state of this stack made: another clone, another "+
		"backend, or a state that was lost. Nothing of it is touched. Deploy from there, import its state, "+
		"remove it by hand if nobody needs it, or choose another name for this stack",
		strings.Join(things, ", the "))
}

// has reports whether an engine has something that was made from the state which owner identifies. Another
// cluster of the same name does not count.
func (s *LiveState) has(owner string) bool {
	return owner != "" && slices.ContainsFunc(s.resources, func(r resource) bool {
		return s.Last.ownerOf(r, owner) == ""
	})
}

// CheckEngine returns an error if Pulumi works on another engine than docker, which Look has asked. It is for
// clusters on one engine. networkID is the ID of the cluster's network in Pulumi's state.
//
// On a wrong engine, Look finds nothing. Pulumi replaces what is not found, and would delete all data on the
// right engine.
func (s *LiveState) CheckEngine(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, networkID string,
) error {
	found, err := docker.Networks(ctx, client.Filters{}.Add("id", networkID))
	if err != nil {
		return fmt.Errorf("look for the network of cluster %s: %w", cluster.Stack, err)
	}
	if len(found) > 0 {
		return nil
	}
	if len(s.resources) == 0 && !s.lost {
		return errElsewhere(docker, cluster.Stack, "up")
	}
	return fmt.Errorf("the Docker engine at %s does not have the network that Pulumi made for cluster %s. %s",
		docker.DaemonHost(), cluster.Stack, elsewhere)
}

const elsewhere = "If it runs on another machine, run this there, or name its engine: by docker:host, or " +
	"by the component's argument engine if that has a Docker provider of its own"

// CheckMachine returns an error if an engine has no container and no volume of a stack whose state, which
// owner identifies, has volumes. Then the stack most likely runs on another machine. A deployment would make
// a second, empty cluster here, and the state would forget the first one. What another state made here does
// not count. It has the same names, by which Pulumi would delete its volumes, so that not even a confirmed
// loss is a reason to go on. verb is what was to be done: "up" or "down".
func CheckMachine(ctx context.Context, docker *engine.Client, stack, owner, verb string, lost bool) error {
	of, err := list(ctx, docker, stack)
	if err != nil {
		return err
	}
	var found []map[string]string
	for _, c := range of.containers {
		found = append(found, c.Labels)
	}
	for _, v := range of.volumes {
		found = append(found, v.Labels)
	}
	own := func(labels map[string]string) bool { return owner != "" && labels[topology.LabelOwner] == owner }
	foreign := func(labels map[string]string) bool { return Foreign(labels, owner) }
	switch {
	case slices.ContainsFunc(found, foreign) && !slices.ContainsFunc(found, own):
		return fmt.Errorf("stack %s on this machine was made from another state, such as that of another clone. "+
			"Run this where your own stack %[1]s runs. Only if that is lost, run `warren pulumi stack rm %[1]s "+
			"--force --preserve-config`, by which Pulumi forgets it", stack)
	case len(found) == 0 && !lost:
		return errElsewhere(docker, stack, verb)
	}
	return nil
}

// errElsewhere says that an engine has nothing of a stack that was deployed.
func errElsewhere(docker *engine.Client, stack, verb string) error {
	return fmt.Errorf("nothing of stack %s is on the Docker engine at %s, although Pulumi's state has it. %s. "+
		"Only if its containers and volumes are all lost, with their messages, run `warren %s --stack %[1]s "+
		"--lost`, or Pulumi with %[5]s=1", stack, docker.DaemonHost(), elsewhere, verb, topology.LostVariable)
}

// CheckName returns an error if the cluster of a state, which its owner identifies, has data on the engine
// under another name. The name is in those of the volumes. So Pulumi would make new ones, and delete the old
// ones with all messages.
func CheckName(ctx context.Context, docker engine.Group, cluster *topology.Cluster, owner string) error {
	for _, host := range docker {
		volumes, err := host.Volumes(ctx, engine.Labeled(topology.LabelOwner+"="+owner))
		if err != nil {
			return fmt.Errorf("list the volumes of cluster %s%s: %w", cluster.Stack, OnHost(host.Host), err)
		}
		for _, v := range volumes {
			if was := v.Labels[topology.LabelStack]; was != cluster.Stack {
				return fmt.Errorf("this cluster was deployed under the name %s, which is in the names of its "+
					"containers and volumes. As %s it would get new ones, and the old ones would be deleted with all "+
					"messages: give it its name back, by `warren pulumi stack rename` if the stack was renamed", was,
					cluster.Stack)
			}
		}
	}
	return nil
}
