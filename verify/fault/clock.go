package fault

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/internal/rabbitmq/erlang"
	"warren/operate/cluster"
	"warren/topology"
)

// The faults in this file give a node another clock than its machine has.
//
// Linux has no namespace for the wall clock. So RabbitMQ's Erlang VM is started with a library that it asks
// for the time instead (libfaketime). The monotonic clock, by which Erlang measures how long something takes,
// stays as it is, as when an operator or NTP sets a machine's clock.

// What is in the node's container while it has another clock.
const (
	clockLibrary = "/usr/local/lib/warren-clock.so"
	clockSetting = "/run/warren-clock" // what the clock does; the library reads it every second
	// rabbitmqEnv is a shell script that rabbitmq-server runs first. The line that loads the library has a mark.
	rabbitmqEnv   = "/etc/rabbitmq/rabbitmq-env.conf"
	clockLineMark = "# warren-clock"
	clockPreload  = "export LD_PRELOAD=" + clockLibrary + " FAKETIME_TIMESTAMP_FILE=" + clockSetting +
		" FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_XRESET=1 NO_FAKE_STAT=1 " +
		clockLineMark
)

// clockChange is something that a clock does.
type clockChange struct {
	// what says what is done, with a %s for the node.
	what    string
	setting string // as the library reads it
	// least is how far the clock must be from the machine's for the change to be in effect. A negative one is
	// behind.
	least time.Duration
}

// The changes.
var (
	clockJump = clockChange{
		what: "put the clock of %s an hour ahead", setting: "+3600", least: 59 * time.Minute,
	}
	clockDrift = clockChange{
		what: "made the clock of %s lose six seconds a minute", setting: "+0 x0.9", least: -2 * time.Second,
	}
)

func (c clockChange) change() nodeChange {
	set := func(ctx context.Context, cl *cluster.Cluster, node topology.NodeOutput) error {
		return setClock(ctx, cl, node, c)
	}
	return nodeChange{mark: "clock", what: c.what, do: set, undo: restoreClock}
}

// shows returns nil if a clock that is so far ahead of its machine's shows the change.
func (c clockChange) shows(ahead time.Duration) error {
	if c.least > 0 && ahead < c.least || c.least < 0 && ahead > c.least {
		return fmt.Errorf("the node's clock differs from its machine's by %s, and should by %s or more", ahead,
			c.least)
	}
	return nil
}

// needsFakeClock returns nil if the clock of a node can be changed, else an error that says why not.
func needsFakeClock(c *cluster.Cluster) error {
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err != nil {
		return err
	}
	if series.Major < 4 {
		return fmt.Errorf("needs the C library of an image of RabbitMQ 4.0 or later, and this is %s", series)
	}
	return haveTools(context.Background(), c, topology.ClockToolsImage)
}

// setClock restarts a node with a clock that can be changed, and then changes it.
func setClock(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, to clockChange) error {
	if err := copyLibrary(ctx, c, node); err != nil {
		return fmt.Errorf("copy the library of clocks to %s: %w", node.Name, err)
	}
	const prepare = `echo "+0" >"$0"; printf '\n%s\n' "$1" >>"$2"`
	_, err := c.Run(ctx, node.Container, "bash", "-euc", prepare, clockSetting, clockPreload, rabbitmqEnv)
	if err != nil {
		return err
	}
	if err := c.Restart(ctx, node.Container, stopGrace); err != nil {
		return err
	}
	if err := awaitServing(ctx, c, node); err != nil {
		return err
	}
	_, err = c.Run(ctx, node.Container, "bash", "-euc", `echo "$1" >"$0"`, clockSetting, to.setting)
	if err != nil {
		return err
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		ahead, err := clockOffset(ctx, c, node)
		if err != nil {
			return err
		}
		return to.shows(ahead)
	})
}

// restoreClock gives a node its machine's clock again, and restarts it if it has another one.
func restoreClock(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	const forget = `[[ ! -e $0 ]] || sed -i "/$1\$/d" "$0"`
	if _, err := c.Run(ctx, node.Container, "bash", "-euc", forget, rabbitmqEnv, clockLineMark); err != nil {
		return err
	}
	if hasRealClock(ctx, c, node) != nil {
		if err := c.Restart(ctx, node.Container, stopGrace); err != nil {
			return err
		}
		err := await(ctx, bootTimeout, func(ctx context.Context) error {
			return hasRealClock(ctx, c, node)
		})
		if err != nil {
			return err
		}
	}
	_, err := c.Run(ctx, node.Container, "rm", "-f", clockLibrary, clockSetting)
	return err
}

// hasRealClock returns nil if a node serves clients, and has its machine's clock.
func hasRealClock(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := checkServing(ctx, c, node); err != nil {
		return err
	}
	var fake bool
	if err := c.Call(ctx, node, erlang.Fault("has_fake_clock", nil), &fake); err != nil {
		return err
	}
	if fake {
		return fmt.Errorf("%s still runs with a fake clock", node.Name)
	}
	return nil
}

// clockOffset returns how far a node's clock is ahead of its machine's.
func clockOffset(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (time.Duration, error) {
	var ahead int
	if err := c.Call(ctx, node, erlang.Fault("clock_offset", nil), &ahead); err != nil {
		return 0, fmt.Errorf("compare the clock of %s with its machine's: %w", node.Name, err)
	}
	return time.Duration(ahead) * time.Millisecond, nil
}

// copyLibrary copies the library from its image into the container of a node.
func copyLibrary(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (err error) {
	docker := c.Docker()
	id, err := docker.Create(ctx, &container.Config{
		Image:  topology.ClockToolsImage,
		Labels: labels(c.Stack(), topology.RoleFault, node.Name),
	}, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, docker.Discard(ctx, id)) }()
	packed, err := docker.CopyFromContainer(ctx, id, client.CopyFromContainerOptions{SourcePath: clockLibrary})
	if err != nil {
		return err
	}
	defer packed.Content.Close()
	_, err = docker.CopyToContainer(ctx, node.Container,
		client.CopyToContainerOptions{DestinationPath: path.Dir(clockLibrary), Content: packed.Content})
	return err
}
