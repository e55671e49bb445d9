// Package clock gives a node another clock than its machine has.
//
// Linux has no namespace for the wall clock. So RabbitMQ's Erlang VM is started with a library that it asks
// for the time instead (libfaketime). The monotonic clock, by which Erlang measures how long something takes,
// stays as it is, as when an operator or NTP sets a machine's clock.
package clock

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strconv"
	"time"

	"github.com/docker/docker/api/types/container"

	"warren/internal/dockerhost"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault/effect"
)

// What is in the node's container while it has another clock.
const (
	library = "/usr/local/lib/warren-clock.so"
	setting = "/run/warren-clock" // what the clock does; the library reads it every second
	// environment is a shell script that rabbitmq-server runs first. The line that loads the library has a mark.
	environment = "/etc/rabbitmq/rabbitmq-env.conf"
	mark        = "# warren-clock"
	load        = "export LD_PRELOAD=" + library + " FAKETIME_TIMESTAMP_FILE=" + setting +
		" FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_XRESET=1 NO_FAKE_STAT=1 " + mark
)

// Change is something that a clock does.
type Change struct {
	// What says it of the clock of a node.
	What    string
	setting string // as the library reads it
	// least is how far the clock must be from the machine's for the change to be in effect. A negative one is
	// behind.
	least time.Duration
}

// The changes.
var (
	Jump  = Change{What: "put the clock an hour ahead", setting: "+3600", least: 59 * time.Minute}
	Drift = Change{What: "made the clock lose six seconds a minute", setting: "+0 x0.9", least: -2 * time.Second}
)

// shows returns nil if a clock that is so far ahead of its machine's shows the change.
func (c Change) shows(ahead time.Duration) error {
	if c.least > 0 && ahead < c.least || c.least < 0 && ahead > c.least {
		return fmt.Errorf("the node's clock differs from its machine's by %s, and should by %s or more", ahead,
			c.least)
	}
	return nil
}

// Available returns nil if the clock of a node can be changed, else an error that says why not.
func Available(c *cluster.Cluster) error {
	if len(c.Outputs().Hosts) > 0 {
		return errors.New("needs one engine, and the stack runs on several hosts")
	}
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err != nil {
		return err
	}
	if series.Major < 4 {
		return fmt.Errorf("needs the C library of an image of RabbitMQ 4.0 or later, and this is %s", series)
	}
	return effect.HaveImage(context.Background(), c.Docker(), topology.ClockToolsImage)
}

// Set restarts a node with a clock that can be changed, and then changes it.
func Set(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, to Change) error {
	if err := copyLibrary(ctx, c, node); err != nil {
		return fmt.Errorf("copy the library of clocks to %s: %w", node.Name, err)
	}
	const prepare = `echo "+0" >"$0"; printf '\n%s\n' "$1" >>"$2"`
	if _, err := c.Run(ctx, node.Container, "bash", "-euc", prepare, setting, load, environment); err != nil {
		return err
	}
	if err := c.Restart(ctx, node.Container, effect.StopGrace); err != nil {
		return err
	}
	err := effect.Await(ctx, effect.BootTimeout, func(ctx context.Context) error {
		return effect.Serving(ctx, c, node)
	})
	if err != nil {
		return err
	}
	if _, err := c.Run(ctx, node.Container, "bash", "-euc", `echo "$1" >"$0"`, setting, to.setting); err != nil {
		return err
	}
	return effect.Await(ctx, effect.Timeout, func(ctx context.Context) error {
		ahead, err := measure(ctx, c, node)
		if err != nil {
			return err
		}
		return to.shows(ahead)
	})
}

// Restore gives a node its machine's clock again, and restarts it if it has another one.
func Restore(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	const forget = `[[ ! -e $0 ]] || sed -i "/$1\$/d" "$0"`
	if _, err := c.Run(ctx, node.Container, "bash", "-euc", forget, environment, mark); err != nil {
		return err
	}
	if hasOwn(ctx, c, node) != nil {
		if err := c.Restart(ctx, node.Container, effect.StopGrace); err != nil {
			return err
		}
		err := effect.Await(ctx, effect.BootTimeout, func(ctx context.Context) error {
			return hasOwn(ctx, c, node)
		})
		if err != nil {
			return err
		}
	}
	_, err := c.Run(ctx, node.Container, "rm", "-f", library, setting)
	return err
}

// hasOwn returns nil if a node serves clients, and has its machine's clock.
func hasOwn(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := effect.Serving(ctx, c, node); err != nil {
		return err
	}
	_, err := c.Run(ctx, node.Container, "rabbitmqctl", "eval", `false = os:getenv("LD_PRELOAD"), ok.`)
	return err
}

// measure returns how far a node's clock is ahead of its machine's.
func measure(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (time.Duration, error) {
	said, err := c.Run(ctx, node.Container, "rabbitmqctl", "eval", `os:system_time(millisecond) - `+
		`list_to_integer(string:trim(os:cmd("env -u LD_PRELOAD date +%s%3N"))).`)
	if err != nil {
		return 0, err
	}
	ahead, err := strconv.Atoi(said)
	if err != nil {
		return 0, fmt.Errorf("compare the clock of %s with its machine's: %w", node.Name, err)
	}
	return time.Duration(ahead) * time.Millisecond, nil
}

// copyLibrary copies the library from its image into the container of a node.
func copyLibrary(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (err error) {
	docker := c.Docker()
	created, err := docker.ContainerCreate(ctx, &container.Config{
		Image: topology.ClockToolsImage,
		Labels: map[string]string{
			topology.LabelStack: c.Stack(), topology.LabelRole: topology.RoleFault, topology.LabelNode: node.Name,
		},
	}, nil, nil, nil, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dockerhost.CleanUp(ctx, docker, created.ID)) }()
	packed, _, err := docker.CopyFromContainer(ctx, created.ID, library)
	if err != nil {
		return err
	}
	defer packed.Close()
	return docker.CopyToContainer(ctx, node.Container, path.Dir(library), packed,
		container.CopyToContainerOptions{})
}
