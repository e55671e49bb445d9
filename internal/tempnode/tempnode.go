// Package tempnode runs temporary RabbitMQ nodes. A temporary node has no network, and its container is
// removed when this process exits, even if the process is killed. Backups and restores use such nodes to read
// and prepare data, [SelfTest] uses one to test an image, and [Validate] to test settings and definitions.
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

// Options describes a temporary node.
type Options struct {
	Image string
	// Name is the host name, such as "rabbit1". Existing data can only be booted under its original name.
	Name string
	// Memory is the memory limit in bytes, or 0 for none.
	Memory int64
	// Data is mounted as the node's data directory. The default is a new volume, which is removed with the node.
	Data mount.Mount
	// IsUrgent gives the node as much CPU time as a cluster node, which otherwise takes priority.
	IsUrgent bool
}

// Node is the container of a temporary node. RabbitMQ does not run in it until [Node.Boot] is called.
type Node struct {
	Docker *engine.Client
	// ID is the container's ID, and Name the node's host name.
	ID, Name string

	// remove removes the container.
	remove func() error
	// exited receives the result of RabbitMQ's process when it exits, which is nil for a clean exit.
	exited chan error
}

// Create starts the container of a temporary node. The caller must close it.
func Create(ctx context.Context, docker *engine.Client, o Options) (*Node, error) {
	o.Data.Target = topology.DataPath
	if o.Data.Type == "" {
		o.Data.Type = mount.TypeVolume
	}
	hostConfig := &container.HostConfig{
		NetworkMode: network.NetworkNone, ExtraHosts: []string{o.Name + ":127.0.0.1"},
		Mounts: []mount.Mount{o.Data},
	}
	hostConfig.Memory = o.Memory
	hostConfig.MemorySwap = o.Memory
	if !o.IsUrgent {
		hostConfig.CPUShares = 256 // A cluster node has 1024 shares.
	}
	return start(ctx, docker, &container.Config{
		Image: o.Image, Hostname: o.Name, User: "root",
		Env: []string{topology.ToolArgsVariable + "=" + topology.SmallVMArgs},
	}, hostConfig)
}

// start starts the container of a temporary node. It replaces the labels in config, because a temporary node
// belongs to no stack.
func start(
	ctx context.Context, docker *engine.Client, config *container.Config, hostConfig *container.HostConfig,
) (*Node, error) {
	removeAbandoned(ctx, docker)
	config.Labels = map[string]string{topology.LabelRole: topology.RoleTemporaryNode}
	id, remove, err := docker.RunTethered(ctx, config, hostConfig)
	if err != nil {
		return nil, fmt.Errorf("starting a container for the temporary node %s: %w", config.Hostname, err)
	}
	return &Node{Docker: docker, ID: id, Name: config.Hostname, remove: remove, exited: make(chan error, 1)}, nil
}

// removeAbandoned removes the containers of temporary nodes that were created more than a minute ago but
// never started. A process leaves such a container behind if it is killed between these two steps. Errors
// are ignored, because the next call tries again.
func removeAbandoned(ctx context.Context, docker *engine.Client) {
	containers, _ := docker.Containers(ctx, engine.Labeled(topology.RoleLabel(topology.RoleTemporaryNode)))
	for _, c := range containers {
		if c.State == container.StateCreated && time.Since(time.Unix(c.Created, 0)) > time.Minute {
			_ = docker.Remove(ctx, c.ID)
		}
	}
}

// Close removes the container. It also removes the data, unless that is in a named volume or a host
// directory.
func (n *Node) Close() error { return n.remove() }

const (
	// startupScriptPath is the path, inside the container, of the Erlang script that boots a sandboxed node.
	startupScriptPath = "/tmp/warren-startup.erl"
	// prepareScript writes the Erlang cookie, and makes the rabbitmq user the owner of the data. Nothing can
	// connect to a temporary node, so its cookie need not be secret.
	prepareScript = `cd ` + topology.DataPath + ` && rm -f .erlang.cookie && printf isolated >.erlang.cookie &&
chmod 400 .erlang.cookie && chown -R rabbitmq: .`
	// serverScript runs RabbitMQ with the environment variables in its arguments. It lowers the open file
	// limit, because Erlang allocates memory for every file that it may open, and some engines allow a
	// billion.
	serverScript = `ulimit -Sn 65536 2>/dev/null || ulimit -Sn hard
exec env "$@" rabbitmq-server 2>&1`
	// awaitDistributionScript exits when the node accepts connections on its Erlang distribution port.
	awaitDistributionScript = `until (: </dev/tcp/127.0.0.1/25672) 2>/dev/null; do sleep 0.1; done`
	// awaitDiskFullScript exits when less than 16 MiB is free. The expression is the number of free bytes
	// (blocks times block size) divided by 2^24, which is then 0.
	awaitDiskFullScript = `while (($(stat -f -c '%a * %S >> 24' ` + topology.DataPath + `))); do sleep 0.5; done`
)

// BootOptions configures how RabbitMQ is started.
type BootOptions struct {
	// Files are copied into the container first.
	Files []engine.File
	// Env contains additional environment variables for the server, as NAME=VALUE.
	Env []string
	// Sandbox keeps messages from expiring and queues from enforcing limits: see [erlang.BootSandbox].
	Sandbox bool
}

// Boot starts RabbitMQ, and calls firstCall as soon as the node accepts Erlang calls, which is before
// RabbitMQ has finished booting. The context of firstCall is canceled if RabbitMQ exits or the disk fills
// up, and Boot then returns that cause. RabbitMQ keeps running after Boot has returned.
func (n *Node) Boot(ctx context.Context, o BootOptions, firstCall func(context.Context) error) error {
	// "warren" becomes $0 of the script, and the environment variables become its arguments.
	command := append([]string{"bash", "-c", serverScript, "warren"}, o.Env...)
	if o.Sandbox {
		script, err := erlang.StartupScript(erlang.BootSandbox())
		if err != nil {
			return err
		}
		o.Files = append(o.Files, engine.File{Path: startupScriptPath, Content: script})
		// RABBITMQ_NODE_ONLY starts only the Erlang VM. The startup script then boots RabbitMQ.
		command = append(command, "RABBITMQ_NODE_ONLY=true",
			topology.ErlangArgsVariable+"="+erlang.StartupArguments(startupScriptPath))
	}
	if err := n.Docker.CopyTo(ctx, n.ID, o.Files...); err != nil {
		return err
	}
	if err := n.Shell(ctx, prepareScript); err != nil {
		return err
	}
	bootCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		output, err := n.Docker.RunAsRabbitMQ(ctx, n.ID, "", command...)
		cancel(fmt.Errorf("RabbitMQ has exited: %.2000s", output))
		n.exited <- err
	}()
	// Watch for a full disk. Without this check, RabbitMQ would exit or hang without reporting the cause.
	go func() {
		if n.Shell(bootCtx, awaitDiskFullScript) == nil {
			cancel(fmt.Errorf("no space left on the disk of the engine at %s", n.Docker.DaemonHost()))
		}
	}()
	err := n.Shell(bootCtx, awaitDistributionScript)
	if err == nil {
		err = firstCall(bootCtx)
	}
	if err != nil && bootCtx.Err() != nil {
		return context.Cause(bootCtx)
	}
	return err
}

// Call runs an Erlang call on the node, and decodes the return value into result unless result is nil.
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

// Shell runs a bash script in the container as root. It returns an error if the exit status is not 0.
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
