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

// Faults inside a node leave a mark there, a file named after what must be undone, before they do anything:
// whoever comes later can tell what was done on purpose from what an operator has set.
const markDirectory = "/run/warren-fault"

// nodeFunc does something to a node.
type nodeFunc = func(context.Context, *cluster.Cluster, topology.NodeOutput) error

// nodeChange is something that a fault does inside nodes, where the engine does not see it.
type nodeChange struct {
	// mark is the name of the file. Changes with the same mark have the same undo.
	mark string
	// what says what was done, with a %s for the nodes.
	what string
	// do returns when the change is seen to be in effect. undo may find its work done already, or half done.
	do, undo nodeFunc
}

// inside returns the fault with the injector of a change, which HealAll then knows how to undo.
func (f Fault) inside(who selector, change nodeChange) Fault {
	f.Inject, f.leaves = on(who, change.inject), change
	return f
}

// inject marks nodes and changes them, all at once. An interrupt does not end that: the command would go on
// in the container, and could take effect after the healing. Whoever holds the fault sees the interrupt, and
// heals.
func (n nodeChange) inject(ctx context.Context, c *cluster.Cluster, v victims) (*Injection, error) {
	return Inject(ctx, v.say(n.what),
		func(ctx context.Context) error {
			limit := stretched(ctx, bootTimeout)
			return wait.AtMost(context.WithoutCancel(ctx), limit, func(ctx context.Context) error {
				return parallel.Each(v.nodes, func(node topology.NodeOutput) error {
					if err := setMark(ctx, c, node, n.mark); err != nil {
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

// repair undoes the change and removes its mark, with the files that belong to it.
func (n nodeChange) repair(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := n.undo(ctx, c, node); err != nil {
		return err
	}
	_, err := c.Run(ctx, node.Container, "bash", "-c", `rm -f "$0" "$0".*`, markDirectory+"/"+n.mark)
	return err
}

func setMark(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, mark string) error {
	const script = `mkdir -p "$0" && : >"$0/$1"`
	_, err := c.Run(ctx, node.Container, "bash", "-c", script, markDirectory, mark)
	return err
}

// marks returns the marks of a node whose container runs. Files with a dot in their names belong to a mark.
func marks(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) ([]string, error) {
	output, err := c.Run(ctx, node.Container, "bash", "-c", `[[ ! -d $0 ]] || ls "$0"`, markDirectory)
	if err != nil {
		return nil, fmt.Errorf("look for marks of faults in %s: %w", node.Name, err)
	}
	return slices.DeleteFunc(strings.Fields(output), func(file string) bool {
		return strings.Contains(file, ".")
	}), nil
}

// repairMarked undoes all that a node's marks stand for.
func repairMarked(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	found, err := marks(ctx, c, node)
	if err != nil {
		return err
	}
	var failures []error
	all := All()
	for _, mark := range found {
		if i := slices.IndexFunc(all, func(f Fault) bool { return f.leaves.mark == mark }); i >= 0 {
			failures = append(failures, all[i].leaves.repair(ctx, c, node))
		} else {
			failures = append(failures, fmt.Errorf("%s has a mark %s/%s, which this version knows nothing of",
				node.Name, markDirectory, mark))
		}
	}
	return errors.Join(failures...)
}
