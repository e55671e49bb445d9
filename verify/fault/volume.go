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
	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/fault/disk"
)

// A faulty disk is a file system of the container that serves it, mounted over the volume's directory on the
// engine's machine: the node's container, when it is started the next time, gets it in place of the volume.
// Nothing of the stack is changed for that. All that a node writes goes through to its volume at once, so
// that the volume is whole whenever the disk is taken away.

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

// CanMountDisks returns nil if nodes can be put on faulty disks, else an error that says why not. It mounts
// one to see.
func CanMountDisks(ctx context.Context, c *cluster.Cluster) error {
	if slices.ContainsFunc(c.Nodes(), func(n topology.NodeOutput) bool { return n.DataDirectory != "" }) {
		return errors.New("faulty disks only work with volumes, and the stack has a dataDirectory")
	}
	if _, known := canMount.Load(c.Stack()); known {
		return nil
	}
	if err := haveTools(ctx, c, topology.DiskToolsImage); err != nil {
		return err
	}
	if _, err := runDiskTool(ctx, c, "", "faultydisk", "probe"); err != nil {
		return fmt.Errorf("the engine can't mount a file system from a container: %w", err)
	}
	canMount.Store(c.Stack(), true)
	return nil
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
func mountSource(c *cluster.Cluster, node string) string { return "warren:" + c.Stack() + ":" + node }

// mountDisk puts the volume of a node on a faulty disk. The node must not run.
func mountDisk(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := checkStopped(ctx, c, node); err != nil {
		return err
	}
	name, path, err := dataVolume(ctx, c, node)
	if err != nil {
		return err
	}
	id, err := c.Docker().RunDetached(ctx, &container.Config{
		Image: topology.DiskToolsImage, Labels: labels(c.Stack(), topology.RoleFaultyDisk, node.Name),
		Cmd: []string{"faultydisk", "mount", "--source", mountSource(c, node.Name), backingPath, path},
	}, diskHostConfig(name))
	if err != nil {
		return fmt.Errorf("put %s on a faulty disk: %w", node.Name, err)
	}
	err = wait.Within(ctx, startTimeout, pollEvery, "the faulty disk of "+node.Name,
		func(ctx context.Context) error {
			if err := checkRunning(ctx, c, id); err != nil {
				return wait.Abort(err)
			}
			_, err := tellDisk(ctx, c, node, disk.Command{Do: disk.Status})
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

// checkStopped refuses to change the disk under a node that runs.
func checkStopped(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	state, err := c.State(ctx, node.Container)
	if err == nil && (state == container.StateRunning || state == container.StatePaused) {
		err = fmt.Errorf("%s is %s: its disk can't be changed", node.Name, state)
	}
	return err
}

// tellDisk gives the disk of a node a command. What the disk refuses is an error.
func tellDisk(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, cmd disk.Command,
) (disk.Report, error) {
	var r disk.Report
	fail := func(err error) (disk.Report, error) {
		return r, fmt.Errorf("tell the disk of %s to %s: %w", node.Name, cmd.Do, err)
	}
	disks, err := ContainersByRole(ctx, c, topology.RoleFaultyDisk, node.Name)
	if err != nil {
		return fail(err)
	}
	if len(disks) == 0 {
		return fail(errors.New("the node is on no faulty disk"))
	}
	text, err := json.Marshal(cmd)
	if err != nil {
		return fail(err)
	}
	said, err := c.Run(ctx, disks[0].ID, "faultydisk", "tell", string(text))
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

// unmountDisk takes the volume of a node off its faulty disk, also off one whose process is gone. The node
// must not run.
func unmountDisk(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	if err := checkStopped(ctx, c, node); err != nil {
		return err
	}
	disks, err := ContainersByRole(ctx, c, topology.RoleFaultyDisk, node.Name)
	if err != nil {
		return err
	}
	for _, d := range disks {
		seconds := int(unmountGrace.Seconds())
		// It unmounts when it stops. Whether it has is looked at below.
		_, _ = c.Docker().ContainerStop(ctx, d.ID, client.ContainerStopOptions{Timeout: &seconds})
		if err := c.Docker().Remove(ctx, d.ID); err != nil {
			return err
		}
	}
	name, path, err := dataVolume(ctx, c, node)
	if err != nil {
		return err
	}
	if _, err := runDiskTool(ctx, c, "", "faultydisk", "unmount", path); err != nil {
		return fmt.Errorf("take %s off its faulty disk: %w", node.Name, err)
	}
	if _, err := runDiskTool(ctx, c, name, "rm", "-rf", backingPath+"/"+disk.Graveyard); err != nil {
		return fmt.Errorf("clean up after the faulty disk of %s: %w", node.Name, err)
	}
	return nil
}

// nodesOnFaultyDisks returns the nodes whose volumes are on faulty disks, as far as those are mounted or have
// a container.
func nodesOnFaultyDisks(ctx context.Context, c *cluster.Cluster) ([]topology.NodeOutput, error) {
	if lacksTools(ctx, c, topology.DiskToolsImage) {
		return nil, nil
	}
	said, err := runDiskTool(ctx, c, "", "faultydisk", "list")
	if err != nil {
		if CanMountDisks(ctx, c) != nil {
			return nil, nil //nolint:nilerr // where disks can't be mounted, none is
		}
		return nil, fmt.Errorf("look for faulty disks: %w", err)
	}
	var mounted []struct{ Source string }
	if err := json.Unmarshal([]byte(said), &mounted); err != nil {
		return nil, fmt.Errorf("the list of faulty disks: %w", err)
	}
	disks, err := ContainersByRole(ctx, c, topology.RoleFaultyDisk, "")
	if err != nil {
		return nil, err
	}
	on := map[string]bool{} // by the source of a mount
	for _, m := range mounted {
		on[m.Source] = true
	}
	for _, d := range disks {
		on[mountSource(c, d.Labels[topology.LabelNode])] = true
	}
	return slices.DeleteFunc(slices.Clone(c.Nodes()), func(node topology.NodeOutput) bool {
		return !on[mountSource(c, node.Name)]
	}), nil
}

// diskHostConfig is what a container needs to mount something on the engine's machine: to see the machine's
// processes, one of which has the mount namespace, and to enter that. A volume, if one is named, is at
// backingPath.
func diskHostConfig(volume string) *container.HostConfig {
	var mounts []mount.Mount
	if volume != "" {
		mounts = []mount.Mount{{Type: mount.TypeVolume, Source: volume, Target: backingPath}}
	}
	return &container.HostConfig{
		Init:        new(true),
		Mounts:      mounts,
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

// runDiskTool runs a command in a container of its own and returns what it said.
func runDiskTool(
	ctx context.Context, c *cluster.Cluster, volume string, args ...string,
) (said string, err error) {
	ended, err := c.Docker().Run(ctx, &container.Config{
		Image: topology.DiskToolsImage, Cmd: args, Labels: labels(c.Stack(), topology.RoleFault, ""),
	}, diskHostConfig(volume))
	switch {
	case err != nil && !errors.Is(err, engine.ErrStart): // such as without /dev/fuse
		err = unanswered(err)
	case err == nil && ended.ExitCode != 0:
		err = fmt.Errorf("%s: exit status %d: %s", strings.Join(args, " "), ended.ExitCode, ended.Output())
	}
	return ended.Output(), err
}

// UseFaultyDisks puts the volumes of all nodes on faulty disks, and returns when the
// cluster has recovered: nodes that are not on one yet are killed for that, all at once, and started again.
// HealAll undoes it.
func UseFaultyDisks(ctx context.Context, c *cluster.Cluster) error {
	on, err := nodesOnFaultyDisks(ctx, c)
	if err != nil {
		return err
	}
	var off []topology.NodeOutput
	for _, node := range c.Nodes() {
		if !slices.ContainsFunc(on, func(n topology.NodeOutput) bool { return n.Name == node.Name }) {
			off = append(off, node)
		}
	}
	if len(off) == 0 {
		return nil
	}
	for _, step := range []func(topology.NodeOutput) error{
		func(node topology.NodeOutput) error { return killRunning(ctx, c, node) },
		func(node topology.NodeOutput) error { return mountDisk(ctx, c, node) },
		func(node topology.NodeOutput) error { return c.Start(ctx, node.Container) },
		func(node topology.NodeOutput) error { return checkMounted(ctx, c, node) },
	} {
		if err := parallel.Each(off, step); err != nil {
			return err
		}
	}
	return awaitRecovered(ctx, c)
}

// checkMounted makes sure that a node's data is on its faulty disk.
func checkMounted(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	mounted := " " + topology.DataPath + " " + disk.MountType + " "
	if _, err := c.Run(ctx, node.Container, "grep", "-q", mounted, "/proc/mounts"); err != nil {
		return fmt.Errorf("the data of %s is not on the faulty disk: %w", node.Name, err)
	}
	return nil
}

// unmountDisks takes all nodes off their disks. Those do not run afterwards.
func unmountDisks(ctx context.Context, c *cluster.Cluster) error {
	on, err := nodesOnFaultyDisks(ctx, c)
	if err != nil || len(on) == 0 {
		return err
	}
	return parallel.Each(on, func(node topology.NodeOutput) error {
		// A disk whose process is gone has nothing to clear.
		_, _ = tellDisk(ctx, c, node, disk.Command{Do: disk.Clear})
		return errors.Join(killRunning(ctx, c, node), unmountDisk(ctx, c, node))
	})
}

// killRunning kills those of the nodes that run, all at once, and returns when they are gone.
func killRunning(ctx context.Context, c *cluster.Cluster, nodes ...topology.NodeOutput) error {
	return parallel.Each(nodes, func(node topology.NodeOutput) error {
		state, err := c.State(ctx, node.Container)
		if err != nil || (state != container.StateRunning && state != container.StateRestarting) {
			return err
		}
		return c.Kill(ctx, node.Container)
	})
}

// tellDisks gives the disks of nodes a command, all at once.
func tellDisks(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, cmd disk.Command,
) error {
	return parallel.Each(nodes, func(node topology.NodeOutput) error {
		_, err := tellDisk(ctx, c, node, cmd)
		return err
	})
}
