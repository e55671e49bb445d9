package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"warren/operate/logs"
	"warren/topology"
)

// plainList returns the side that lists the teams' queues with rabbitmqctl.
func (w *workbench) plainList(ctx context.Context) side {
	return expecting(teamPrefix, w.app.teams*queuesPerTeam, w.nodeSide(ctx, "rabbitmqctl", "list_queues"))
}

func (w *workbench) status(ctx context.Context) (timing, error) {
	nodes := w.cluster.Nodes()
	return compare(expecting(nodes[len(nodes)-1].Name, 1, w.warrenSide(ctx, "status")), w.plainList(ctx))
}

// doctor relies on the exit status, which is only 0 if everything could be checked and is healthy.
func (w *workbench) doctor(ctx context.Context) (timing, error) {
	container := w.cluster.Nodes()[0].Container
	return compare(w.warrenSide(ctx, "doctor"), inSteps(
		w.dockerStep(ctx, "exec", container, "rabbitmq-diagnostics", "cluster_status"),
		w.dockerStep(ctx, "exec", container, "rabbitmq-diagnostics", "check_alarms"),
		func() error {
			_, err := w.plainList(ctx)()
			return err
		}))
}

func (w *workbench) logs(ctx context.Context) (timing, error) {
	const booted, since = "Server startup complete", "24h"
	nodes := w.cluster.Nodes()
	containers, err := logs.Containers(w.cluster.Outputs(), "")
	if err != nil {
		return timing{}, err
	}
	plain := func() (all execution, err error) {
		for _, container := range containers {
			e, err := w.execute(ctx, "docker", "logs", "--timestamps", "--since", since, container)
			if err != nil {
				return all, err
			}
			all.took += e.took
			all.stdout += e.stdout
		}
		return all, nil
	}
	return compare(
		expecting(booted, len(nodes), w.warrenSide(ctx, "logs", "--since", since)),
		expecting(booted, len(nodes), plain))
}

// pulumiSide returns a side that runs pulumi on the stack.
func (w *workbench) pulumiSide(ctx context.Context, args ...string) side {
	return func() (execution, error) {
		return w.execute(ctx, "pulumi", append(args, "--stack", scratchName, "--non-interactive")...)
	}
}

func (w *workbench) output(ctx context.Context) (timing, error) {
	return compare(expecting("amqp://", 1, w.warrenSide(ctx, "output", "amqpUrl")), w.plainOutput(ctx))
}

func (w *workbench) plainOutput(ctx context.Context) side {
	return expecting("amqp://", 1, w.pulumiSide(ctx, "stack", "output", "amqpUrl", "--show-secrets"))
}

func (w *workbench) preview(ctx context.Context) (timing, error) {
	return compare(w.warrenSide(ctx, "preview"),
		expecting("unchanged", 1, w.pulumiSide(ctx, "preview", "--refresh")))
}

// maintainedNode returns the node that is stopped and started.
func (w *workbench) maintainedNode() topology.NodeOutput { return w.cluster.Nodes()[1] }

// warrenStop returns the side that stops the maintained node.
func (w *workbench) warrenStop(ctx context.Context) side {
	return thenCheck(w.isStopped(ctx), w.warrenSide(ctx, "stop", w.maintainedNode().Name, "--yes"))
}

// plainStop is the plain alternative to warrenStop, as RabbitMQ's guide to upgrades describes it.
func (w *workbench) plainStop(ctx context.Context) side {
	container := w.maintainedNode().Container
	return thenCheck(w.isStopped(ctx), inSteps(
		w.dockerStep(ctx, "exec", container, "rabbitmq-queues", "check_if_node_is_quorum_critical"),
		w.dockerStep(ctx, "exec", container, "rabbitmq-upgrade", "drain"),
		w.dockerStep(ctx, "stop", container)))
}

func (w *workbench) isStopped(ctx context.Context) func() error {
	return func() error {
		inspected, err := w.cluster.Inspect(ctx, w.maintainedNode().Container)
		if err == nil && inspected.State.Running {
			return errors.New("the node is still running")
		}
		return err
	}
}

func (w *workbench) isHealthy(ctx context.Context) func() error {
	return func() error { return waitRecovered(ctx, w.cluster) }
}

// warrenStart returns the side that starts the maintained node.
func (w *workbench) warrenStart(ctx context.Context) side {
	return thenCheck(w.isHealthy(ctx), w.warrenSide(ctx, "start", w.maintainedNode().Name))
}

// plainStart is the plain alternative to warrenStart.
func (w *workbench) plainStart(ctx context.Context) side {
	node := w.maintainedNode()
	return thenCheck(w.isHealthy(ctx), inSteps(
		w.startByHand(ctx, node),
		w.dockerStep(ctx, "exec", node.Container, "rabbitmq-queues", "rebalance", "quorum")))
}

// startByHand returns a step that starts a node's container, and waits until the node serves clients.
func (w *workbench) startByHand(ctx context.Context, node topology.NodeOutput) func() error {
	return func() error {
		if err := w.dockerStep(ctx, "start", node.Container)(); err != nil {
			return err
		}
		return w.cluster.AwaitServing(ctx, node)
	}
}

// restart stops and starts a node with Warren, and then by hand. It does so once for both comparisons.
func (w *workbench) restart(ctx context.Context) error {
	if w.restarted != nil {
		return nil
	}
	for _, run := range []side{w.warrenStop(ctx), w.warrenStart(ctx), w.plainStop(ctx), w.plainStart(ctx)} {
		e, err := run()
		if err != nil {
			return err
		}
		w.restarted = append(w.restarted, e)
	}
	return nil
}

func (w *workbench) stop(ctx context.Context) (timing, error) {
	if err := w.restart(ctx); err != nil {
		return timing{}, err
	}
	return timing{warren: w.restarted[0], plain: w.restarted[2].took}, nil
}

func (w *workbench) start(ctx context.Context) (timing, error) {
	if err := w.restart(ctx); err != nil {
		return timing{}, err
	}
	return timing{warren: w.restarted[1], plain: w.restarted[3].took}, nil
}

// backup lets the plain side copy the same nodes that Warren has restarted.
func (w *workbench) backup(ctx context.Context) (timing, error) {
	if err := w.fill(ctx, warrenLane.work()); err != nil {
		return timing{}, err
	}
	before, err := w.startTimes(ctx)
	if err != nil {
		return timing{}, err
	}
	warren := expecting(strconv.Itoa(w.size.messages), 1, thenCheck(w.isHealthy(ctx),
		w.warrenSide(ctx, "backup", "bench.warren", "--key", "backup.key", "--yes", "--json")))
	plain := func() (execution, error) {
		after, err := w.startTimes(ctx)
		if err != nil {
			return execution{}, err
		}
		if slices.Equal(before, after) {
			return execution{}, errors.New("the backup has restarted no node")
		}
		var steps []func() error
		for i, node := range w.cluster.Nodes() {
			if before[i] != after[i] {
				steps = append(steps, w.dockerStep(ctx, "stop", node.Container), w.copyData(ctx, node),
					w.startByHand(ctx, node))
			}
		}
		return inSteps(steps...)()
	}
	return compare(warren, thenCheck(w.isHealthy(ctx), plain))
}

// copyData returns a step that writes a stopped node's data to a tar file, which must have room for the
// messages.
func (w *workbench) copyData(ctx context.Context, node topology.NodeOutput) func() error {
	return func() error {
		path := filepath.Join(w.dir, node.Name+".tar")
		_, err := w.execute(ctx, "sh", "-c", `docker cp "$0" - >"$1"`, node.Container+":"+topology.DataPath, path)
		if err != nil {
			return err
		}
		info, err := os.Stat(path)
		if err == nil && info.Size() < int64(w.size.messages*commandMessageSize) {
			return fmt.Errorf("the copy of %s has only %d bytes", node.Name, info.Size())
		}
		return err
	}
}

// startTimes returns the time at which each node's container was last started.
func (w *workbench) startTimes(ctx context.Context) (times []string, err error) {
	for _, node := range w.cluster.Nodes() {
		inspected, err := w.cluster.Inspect(ctx, node.Container)
		if err != nil {
			return nil, err
		}
		times = append(times, inspected.State.StartedAt)
	}
	return times, nil
}
