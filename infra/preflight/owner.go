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

// unrecorded stands for the owner of what has none on record, in a stack whose state made nothing yet.
const unrecorded = "of an older Warren, or unknown"

// ownerOf is the owner of a resource that belongs to another state; empty if it belongs to this one. A
// resource from the time before owners were recorded belongs to the state of the last deployment.
func (l LastDeployment) ownerOf(t resource, owner string) string {
	switch made := t.labels[topology.LabelOwner]; {
	case made == owner, made == "" && (l.Deployed || !l.Known):
		return ""
	case made == "":
		return unrecorded
	default:
		return made
	}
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
