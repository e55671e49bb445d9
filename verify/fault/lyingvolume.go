package fault

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault/disk"
)

// MERGED: package lyingvolume puts the volumes of nodes on disks that can be told to lie, and takes them off again.
//
// The disk is a file system of the container that serves it, mounted over the volume's directory on the
// engine's machine: the node's container, when it is started the next time, gets it in place of the volume.
// Nothing of the stack is changed for that. All that a node writes goes through to its volume at once, so
// that the volume is whole whenever the disk is taken away.

// errSeveralHosts says that volumes are swapped on one engine only.
var errSeveralHosts = errors.New("needs one engine, and the stack runs on several hosts")

// Limits of waiting. The first is for a container that starts on a slow machine.
const (
	startTimeout = 2 * time.Minute
	// unmountGrace is how long a disk may take to be unmounted.
	unmountGrace = 30 * time.Second
)

// backingPath is where the container of a disk has the node's volume.
const backingPath = "/backing"

// canMount are the engines, by stack, on which a disk could be mounted.
var canMount sync.Map

// CanMountDisks returns nil if nodes can be put on simulated disks, else an error that says why not. It mounts
// one to see.
func CanMountDisks(ctx context.Context, c *cluster.Cluster) error {
	if _, known := canMount.Load(c.Stack()); known {
		return nil
	}
	if err := haveDiskImage(ctx, c); err != nil {
		return err
	}
	if _, err := runDiskTool(ctx, c, nil, "faultydisk", "probe"); err != nil {
		return fmt.Errorf("the engine can't mount a file system from a container: %w", err)
	}
	canMount.Store(c.Stack(), true)
	return nil
}

// haveDiskImage returns nil if the image of the disks is there, and the nodes are on one engine.
func haveDiskImage(ctx context.Context, c *cluster.Cluster) error {
	if len(c.Outputs().Hosts) > 0 {
		return errSeveralHosts
	}
	return HaveImage(ctx, c.Docker(), topology.DiskToolsImage)
}

// dataVolume is the volume of a node's data, and where the engine has it.
func dataVolume(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput,
) (name, path string, err error) {
	inspected, err := c.Inspect(ctx, node.Container)
	if err != nil {
		return "", "", err
	}
	i := slices.IndexFunc(inspected.Mounts, func(m container.MountPoint) bool {
		return m.Type == mount.TypeVolume && m.Destination == topology.DataPath
	})
	if i < 0 {
		return "", "", fmt.Errorf("container %s has no volume at %s", node.Container, topology.DataPath)
	}
	found, err := c.Docker().VolumeInspect(ctx, inspected.Mounts[i].Name, client.VolumeInspectOptions{})
	if err != nil {
		return "", "", err
	}
	if found.Volume.Driver != "local" || len(found.Volume.Options) > 0 {
		return "", "", fmt.Errorf("the volume of %s is not a directory of the engine's machine", node.Name)
	}
	return found.Volume.Name, found.Volume.Mountpoint, nil
}

// mountSource is what the table of mounts says that a node's disk is of.
func mountSource(c *cluster.Cluster, node topology.NodeOutput) string {
	return mountSourcePrefix(c) + node.Name
}

// mountSourcePrefix is what source begins with for all nodes of a stack.
func mountSourcePrefix(c *cluster.Cluster) string { return "warren:" + c.Stack() + ":" }

// mountDisk puts the volume of a node on a simulated disk. The node must not run.
func mountDisk(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := mustNotRun(ctx, c, node); err != nil {
		return err
	}
	name, path, err := dataVolume(ctx, c, node)
	if err != nil {
		return err
	}
	host := diskHostConfig()
	host.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: backingPath}}
	id, err := c.Docker().RunDetached(ctx, diskConfig(c, node.Name, "faultydisk", "mount", "--source", mountSource(c, node), backingPath, path), host)
	if err != nil {
		return fmt.Errorf("put %s on a simulated disk: %w", node.Name, err)
	}
	err = wait.Within(ctx, startTimeout, 100*time.Millisecond, "the simulated disk of "+node.Name,
		func(ctx context.Context) error {
			if err := checkRunning(ctx, c, id); err != nil {
				return wait.Abort(err)
			}
			_, err := TellDisk(ctx, c, node, disk.Command{Do: disk.Status})
			return err
		})
	if err != nil {
		return errors.Join(err, unmountDisk(context.WithoutCancel(ctx), c, node))
	}
	return nil
}

// checkRunning says why a container has ended that should run.
func checkRunning(ctx context.Context, c *cluster.Cluster, id string) error {
	state, err := c.State(ctx, id)
	if err != nil || state == container.StateRunning || state == container.StateCreated {
		return err
	}
	printed, err := c.Docker().Logs(ctx, id, 0)
	return errors.Join(fmt.Errorf("the container of the disk is %s: %s", state, printed), err)
}

// mustNotRun refuses to change the disk under a node that runs.
func mustNotRun(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	state, err := c.State(ctx, node.Container)
	if err == nil && (state == container.StateRunning || state == container.StatePaused) {
		err = fmt.Errorf("%s is %s: its disk can't be changed", node.Name, state)
	}
	return err
}

// TellDisk gives the disk of a node a command. What the disk refuses is an error.
func TellDisk(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, cmd disk.Command,
) (disk.Report, error) {
	var r disk.Report
	fail := func(err error) (disk.Report, error) {
		return r, fmt.Errorf("tell the disk of %s to %s: %w", node.Name, cmd.Do, err)
	}
	disks, err := diskContainers(ctx, c, node)
	if err != nil {
		return fail(err)
	}
	if len(disks) == 0 {
		return fail(errors.New("the node is on no simulated disk"))
	}
	text, err := json.Marshal(cmd)
	if err != nil {
		return fail(err)
	}
	said, err := c.Run(ctx, disks[0], "faultydisk", "tell", string(text))
	if err != nil {
		return fail(err)
	}
	if err := json.Unmarshal([]byte(said), &r); err != nil {
		return fail(err)
	}
	if r.Error != "" {
		return fail(errors.New(r.Error))
	}
	return r, nil
}

// unmountDisk takes the volume of a node off its simulated disk, also off one whose process is gone. The node must
// not run.
func unmountDisk(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := mustNotRun(ctx, c, node); err != nil {
		return err
	}
	disks, err := diskContainers(ctx, c, node)
	if err != nil {
		return err
	}
	for _, id := range disks {
		seconds := int(unmountGrace.Seconds())
		// It unmounts when it stops. Whether it has is looked at below.
		_, _ = c.Docker().ContainerStop(ctx, id, client.ContainerStopOptions{Timeout: &seconds})
		if err := c.Docker().Remove(ctx, id); err != nil {
			return err
		}
	}
	name, path, err := dataVolume(ctx, c, node)
	if err != nil {
		return err
	}
	if _, err := runDiskTool(ctx, c, nil, "faultydisk", "unmount", path); err != nil {
		return fmt.Errorf("take %s off its simulated disk: %w", node.Name, err)
	}
	backing := []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: backingPath}}
	if _, err := runDiskTool(ctx, c, backing, "rm", "-rf", backingPath+"/"+disk.Graveyard); err != nil {
		return fmt.Errorf("clean up after the simulated disk of %s: %w", node.Name, err)
	}
	return nil
}

// NodesOnFaultyDisks returns the nodes whose volumes are on simulated disks, as far as those are mounted or have a
// container.
func NodesOnFaultyDisks(ctx context.Context, c *cluster.Cluster) ([]topology.NodeOutput, error) {
	if err := haveDiskImage(ctx, c); errors.Is(err, ErrNoImage) || errors.Is(err, errSeveralHosts) {
		return nil, nil // so nobody can have put any there
	}
	said, err := runDiskTool(ctx, c, nil, "faultydisk", "list")
	if err != nil {
		if CanMountDisks(ctx, c) != nil {
			return nil, nil //nolint:nilerr // where disks can't be mounted, none is
		}
		return nil, fmt.Errorf("look for simulated disks: %w", err)
	}
	var mounted []struct{ Source, Target string }
	if err := json.Unmarshal([]byte(said), &mounted); err != nil {
		return nil, fmt.Errorf("the list of simulated disks: %w", err)
	}
	running, err := diskContainers(ctx, c, topology.NodeOutput{})
	if err != nil {
		return nil, err
	}
	var nodes []topology.NodeOutput
	for _, node := range c.Nodes() {
		found := slices.ContainsFunc(mounted, func(m struct{ Source, Target string }) bool {
			return m.Source == mountSource(c, node)
		})
		if !found && len(running) > 0 {
			disks, err := diskContainers(ctx, c, node)
			if err != nil {
				return nil, err
			}
			found = len(disks) > 0
		}
		if found {
			nodes = append(nodes, node)
		}
	}
	return nodes, nil
}

// diskContainers returns the containers of a node's disks, or with no node's name those of the stack.
func diskContainers(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) ([]string, error) {
	list, err := ContainersByRole(ctx, c, topology.RoleFaultyDisk)
	var ids []string
	for _, found := range list {
		if node.Name == "" || found.Labels[topology.LabelNode] == node.Name {
			ids = append(ids, found.ID)
		}
	}
	return ids, err
}

// diskHostConfig is what a container needs to mount something on the engine's machine: to see the machine's
// processes, one of which has the mount namespace, and to enter that.
func diskHostConfig() *container.HostConfig {
	init := true
	return &container.HostConfig{
		Init:        &init,
		NetworkMode: "none",
		PidMode:     "host",
		CapDrop:     []string{"ALL"},
		CapAdd: []string{
			"SYS_ADMIN", "SYS_PTRACE", "SYS_CHROOT", // to mount there
			"DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "CHOWN", // files of others
		},
		SecurityOpt: []string{"apparmor=unconfined"}, // whose default profile forbids to mount
		Resources: container.Resources{Devices: []container.DeviceMapping{
			{PathOnHost: "/dev/fuse", PathInContainer: "/dev/fuse", CgroupPermissions: "rwm"},
		}},
	}
}

// diskConfig is a container of the image. Those with a node's name are found as that node's disk.
func diskConfig(c *cluster.Cluster, node string, args ...string) *container.Config {
	labels := map[string]string{topology.LabelStack: c.Stack(), topology.LabelRole: topology.RoleFault}
	if node != "" {
		labels[topology.LabelRole], labels[topology.LabelNode] = topology.RoleFaultyDisk, node
	}
	return &container.Config{Image: topology.DiskToolsImage, Cmd: args, Labels: labels}
}

// runDiskTool runs a command in a container of its own and returns what it said.
func runDiskTool(
	ctx context.Context, c *cluster.Cluster, mounts []mount.Mount, args ...string,
) (said string, err error) {
	host := diskHostConfig()
	host.Mounts = mounts
	ended, err := c.Docker().Run(ctx, diskConfig(c, "", args...), host)
	switch {
	case err != nil && !errors.Is(err, engine.ErrStart): // such as without /dev/fuse
		err = Unanswered(err)
	case err == nil && ended.ExitCode != 0:
		err = fmt.Errorf("%s: exit status %d: %s", strings.Join(args, " "), ended.ExitCode, ended.Output())
	}
	return ended.Output(), err
}
