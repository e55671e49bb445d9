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

// repairs undo what a mark stands for. Each may find its work done already, or half done.
var repairs = map[string]func(context.Context, *cluster.Cluster, topology.NodeOutput) error{
	markApp:    startApp,
	markMemory: restoreMemory,
	markDisk:   restoreDisk,
	markCookie: restoreCookie,
	markMember: rejoin,
	markChaos:  endRaftChaos,
	markClock:  RestoreClock,
}

// The marks.
const (
	markApp    = "app-stopped"
	markMemory = "memory-watermark"
	markDisk   = "disk-limit"
	markCookie = "cookie"
	markMember = "member-lost"
	markChaos  = "raft-chaos"
	markClock  = "clock"
)

// injectMarked marks a node and runs do; healing is what the mark stands for.
func injectMarked(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, mark, what string,
	do func(context.Context) error) (Injection, error) {
	return injectEachMarked(ctx, c, []topology.NodeOutput{node}, mark, what,
		func(ctx context.Context, _ topology.NodeOutput) error { return do(ctx) })
}

// injectEachMarked is injectMarked on several nodes at once. An interrupt does not end do: the command would
// go on in the container, and could take effect after the healing. Whoever holds the fault sees the
// interrupt, and heals.
func injectEachMarked(ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, mark, what string,
	do func(context.Context, topology.NodeOutput) error) (Injection, error) {
	return Inject(ctx, what,
		func(ctx context.Context) error {
			limit := Bound(ctx, BootTimeout)
			return wait.AtMost(context.WithoutCancel(ctx), limit, func(ctx context.Context) error {
				return parallel.Each(nodes, func(node topology.NodeOutput) error {
					if err := setMark(ctx, c, node, mark); err != nil {
						return err
					}
					return do(ctx, node)
				})
			})
		},
		func(ctx context.Context) error {
			return parallel.Each(nodes, func(node topology.NodeOutput) error { return repair(ctx, c, node, mark) })
		})
}

// repair undoes what a mark stands for and removes it, with the files that belong to it.
func repair(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, mark string) error {
	undo, known := repairs[mark]
	if !known {
		return fmt.Errorf("%s has a mark %s/%s, which this version knows nothing of", node.Name,
			markDirectory, mark)
	}
	if err := undo(ctx, c, node); err != nil {
		return err
	}
	_, err := c.Run(ctx, node.Container, "bash", "-c", `rm -f "$0" "$0".*`, markDirectory+"/"+mark)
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
	for _, mark := range found {
		failures = append(failures, repair(ctx, c, node, mark))
	}
	return errors.Join(failures...)
}
