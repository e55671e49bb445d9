package preflight

import (
	"fmt"
	"slices"
	"strings"

	"warren/agent/plan"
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
// resource without an owner, such as a volume that was restored by hand, belongs to a state that was deployed.
func (l LastDeployment) ownerOf(r resource, owner string) string {
	switch made := r.labels[topology.LabelOwner]; {
	case Foreign(r.labels, owner):
		return made
	case made == "" && l.Known && !l.Deployed:
		return "unknown"
	}
	return ""
}

// owned returns the view with the owner of each node, compared with the state that owner identifies. foreign
// are resources of another state that belong to no node.
func (f *LiveState) owned(owner string) (view plan.State, foreign []string) {
	view = f.View
	view.Nodes = slices.Clone(view.Nodes)
	for i := range view.Nodes {
		view.Nodes[i].Owner = plan.Known(owner)
	}
	if owner == "" {
		return view, nil
	}
	for _, t := range f.resources {
		other := f.Last.ownerOf(t, owner)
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
