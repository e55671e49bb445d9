package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// markerDirectory contains the marker files in a node's container. Before a fault changes anything inside a
// node, it creates a marker, which is a file that is named after the change. This lets a later run of
// `warren verify` distinguish injected faults from an operator's own settings. A change can keep auxiliary
// files next to its marker. They are named after the marker with an extension, such as "cookie.new".
const markerDirectory = "/run/warren-fault"

// nodeFunc is an operation on one node.
type nodeFunc = func(context.Context, *cluster.Cluster, topology.NodeOutput) error

// nodeChange is a change that a fault makes inside nodes, where the Docker engine cannot see it.
type nodeChange struct {
	// marker is the name of the marker file. Changes with the same marker must have the same undo function.
	marker string
	// description is a format string that describes the change, with a %s for the nodes.
	description string
	// do makes the change, and returns once it has observed the effect. undo reverts the change, and must
	// tolerate a change that is already partly or fully reverted.
	do, undo nodeFunc
	// check, if it is set, returns an error if the change must not be made to a node.
	check nodeFunc
}

// withChange returns a copy of f whose Inject function applies change to the nodes that selectVictims
// chooses. The copy also stores the change, so that HealAll can look it up by its marker and undo it.
func (f Fault) withChange(selectVictims selector, change nodeChange) Fault {
	f.Inject = on(selectVictims, change.inject)
	f.change = change
	return f
}

// inject creates the marker and applies the change on all victims in parallel. It does not stop when ctx is
// canceled, for example by Ctrl-C, because a command that has been started in a container keeps running,
// and could take effect after the fault was healed. The caller notices the cancellation afterwards, and
// heals the fault.
func (n nodeChange) inject(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	if n.check != nil {
		err := parallel.Each(v.nodes, func(node topology.NodeOutput) error { return n.check(ctx, c, node) })
		if err != nil {
			return nil, err
		}
	}
	return Inject(ctx, c, v.describe(n.description),
		func(ctx context.Context) error {
			limit := scaleTimeout(ctx, bootTimeout)
			return wait.WithTimeout(context.WithoutCancel(ctx), limit, func(ctx context.Context) error {
				return parallel.Each(v.nodes, func(node topology.NodeOutput) error {
					if err := createMarker(ctx, c, node, n.marker); err != nil {
						return err
					}
					return n.do(ctx, c, node)
				})
			})
		},
		func(ctx context.Context) error {
			return parallel.Each(v.nodes, func(node topology.NodeOutput) error { return n.repair(ctx, c, node) })
		})
}

// repair undoes the change, and removes its marker and the marker's auxiliary files.
func (n nodeChange) repair(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := n.undo(ctx, c, node); err != nil {
		return err
	}
	_, err := c.Run(ctx, node.Container, "bash", "-c", `rm -f "$0" "$0".*`, markerDirectory+"/"+n.marker)
	return err
}

func createMarker(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, marker string) error {
	const script = `mkdir -p "$0" && : >"$0/$1"`
	_, err := c.Run(ctx, node.Container, "bash", "-c", script, markerDirectory, marker)
	return err
}

// listMarkers returns the markers in a node's running container. It omits auxiliary files, whose names
// contain a dot.
func listMarkers(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) ([]string, error) {
	output, err := c.Run(ctx, node.Container, "bash", "-c", `[[ ! -d $0 ]] || ls "$0"`, markerDirectory)
	if err != nil {
		return nil, fmt.Errorf("listing the fault markers in %s: %w", node.Name, err)
	}
	return slices.DeleteFunc(strings.Fields(output), func(file string) bool {
		return strings.Contains(file, ".")
	}), nil
}

// repairMarked undoes every change that has a marker in the node.
func repairMarked(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	markers, err := listMarkers(ctx, c, node)
	if err != nil {
		return err
	}
	var failures []error
	all := All()
	for _, marker := range markers {
		if i := slices.IndexFunc(all, func(f Fault) bool { return f.change.marker == marker }); i >= 0 {
			failures = append(failures, all[i].change.repair(ctx, c, node))
		} else {
			failures = append(failures,
				fmt.Errorf("%s has a fault marker %s/%s that this version of Warren does not recognize",
					node.Name, markerDirectory, marker))
		}
	}
	return errors.Join(failures...)
}
