// Package tempnode runs temporary RabbitMQ nodes. A temporary node has no network, and its container is
// removed when this process exits, even if the process is killed. Backups and restores use such nodes to read
// and prepare data, and [SelfTest] uses one to test an image.
package tempnode

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"warren/internal/engine"
	"warren/internal/rabbitmq/erlang"
	"warren/topology"
)

// Options describe a temporary node.
type Options struct {
	Image string
	// Name is the host name, such as "rabbit1". Existing data only boot under the name that they had.
	Name string
	// Memory is the memory limit in bytes, or 0 for none.
	Memory int64
	// Data is mounted as the node's data directory. The default is a new volume, which is removed with the node.
	Data mount.Mount
}

// Node is the container of a temporary node. RabbitMQ does not run in it until [Node.Boot] is called.
type Node struct {
	Docker *engine.Client
	// ID is the container's ID, and Name the node's host name.
	ID, Name string

	remove func() error
	// exited receives the result of RabbitMQ's process.
	exited chan error
}

// Create starts the container of a temporary node. The caller must close it.
func Create(ctx context.Context, docker *engine.Client, o Options) (*Node, error) {
	removeAbandoned(ctx, docker)
	o.Data.Target = topology.DataPath
	if o.Data.Type == "" {
		o.Data.Type = mount.TypeVolume
	}
	host := &container.HostConfig{
		NetworkMode: network.NetworkNone, ExtraHosts: []string{o.Name + ":127.0.0.1"},
		Mounts: []mount.Mount{o.Data},
	}
	host.Memory, host.MemorySwap = o.Memory, o.Memory
	host.CPUShares = 256 // A node of a cluster has 1,024.
	id, remove, err := docker.RunTethered(ctx, &container.Config{
		Image: o.Image, Hostname: o.Name, User: "root",
		Labels: map[string]string{topology.LabelRole: topology.RoleTemporaryNode},
	}, host)
	if err != nil {
		return nil, fmt.Errorf("start a container for the temporary node %s: %w", o.Name, err)
	}
	return &Node{Docker: docker, ID: id, Name: o.Name, remove: remove, exited: make(chan error, 1)}, nil
}

// removeAbandoned removes the containers that a process left behind when it was killed between creating and
// starting them. If that fails, the next call tries again.
func removeAbandoned(ctx context.Context, docker *engine.Client) {
	found, _ := docker.Containers(ctx, engine.Labeled(topology.RoleLabel(topology.RoleTemporaryNode)))
	for _, c := range found {
		if c.State == container.StateCreated && time.Since(time.Unix(c.Created, 0)) > time.Minute {
			_ = docker.Remove(ctx, c.ID)
		}
	}
}

// Close removes the container, and its data unless they are in a named volume.
func (n *Node) Close() error { return n.remove() }

const (
	startupScriptPath = "/tmp/warren-startup.erl"
	// Nothing can connect to a temporary node, so its cookie need not be secret.
	prepareScript = `cd ` + topology.DataPath + ` && rm -f .erlang.cookie && printf isolated >.erlang.cookie &&
chmod 400 .erlang.cookie && chown -R rabbitmq: .`
	// Erlang allocates memory for every file that it may open, and some engines allow a billion.
	serverScript = `ulimit -Sn 65536 2>/dev/null || ulimit -Sn hard
exec env "$@" rabbitmq-server 2>&1`
	awaitScript = `until (: </dev/tcp/127.0.0.1/25672) 2>/dev/null; do sleep 0.1; done`
	// fullScript exits when less than 16 MiB are free.
	fullScript = `while (($(stat -f -c '%a * %S >> 24' ` + topology.DataPath + `))); do sleep 0.5; done`
)

// BootOptions say how RabbitMQ is started.
type BootOptions struct {
	// Files are copied into the container first.
	Files []engine.File
	// Env contains further environment variables of the server, as NAME=VALUE.
	Env []string
	// Sandbox keeps messages from expiring and queues from enforcing limits: see [erlang.BootSandbox].
	Sandbox bool
}

// Boot starts RabbitMQ, and calls first as soon as the node accepts calls, which is before it has booted. The
// context of first ends if RabbitMQ exits or the disk is full, and the error then says so. RabbitMQ keeps
// running after Boot has returned.
func (n *Node) Boot(ctx context.Context, o BootOptions, first func(context.Context) error) error {
	command := append([]string{"bash", "-c", serverScript, "warren"}, o.Env...)
	if o.Sandbox {
		script, err := erlang.StartupScript(erlang.BootSandbox())
		if err != nil {
			return err
		}
		o.Files = append(o.Files, engine.File{Path: startupScriptPath, Content: script})
		command = append(command, "RABBITMQ_NODE_ONLY=true",
			topology.ErlangArgsVariable+"="+erlang.StartupArguments(startupScriptPath))
	}
	if err := n.Docker.CopyTo(ctx, n.ID, o.Files...); err != nil {
		return err
	}
	if err := n.Shell(ctx, prepareScript); err != nil {
		return err
	}
	booting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		output, err := n.Docker.RunAsRabbitMQ(ctx, n.ID, "", command...)
		cancel(fmt.Errorf("RabbitMQ has exited: %.2000s", output))
		n.exited <- err
	}()
	go func() { // Without this check, RabbitMQ would exit or hang without saying why.
		if n.Shell(booting, fullScript) == nil {
			cancel(fmt.Errorf("no space left on the disk of the engine at %s", n.Docker.DaemonHost()))
		}
	}()
	err := n.Shell(booting, awaitScript)
	if err == nil {
		err = first(booting)
	}
	if err != nil && booting.Err() != nil {
		return context.Cause(booting)
	}
	return err
}

// Call makes a call on the node, and decodes its result into a value unless that is nil.
func (n *Node) Call(ctx context.Context, call erlang.Call, result any) error {
	return call.Run(ctx, n.Docker.Evaluator(n.ID), result)
}

// Stop shuts down the Erlang virtual machine, and waits until it has exited.
func (n *Node) Stop(ctx context.Context) error {
	if _, err := n.Docker.RunAsRabbitMQ(ctx, n.ID, "", "rabbitmqctl", "stop"); err != nil {
		return err
	}
	select {
	case err := <-n.exited:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Shell runs a bash script in the container as root. The script must succeed.
func (n *Node) Shell(ctx context.Context, script string) error {
	result, err := n.Docker.Exec(ctx, n.ID, "bash", "-c", script)
	if err != nil {
		return err
	}
	if result.ExitCode != 0 {
		return errors.New(result.Output())
	}
	return nil
}
