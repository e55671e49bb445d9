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

// A faulty disk is a FUSE file system that is served by a helper container, and mounted over the volume's
// directory on the Docker host. The next time the node's container starts, it sees the faulty disk in place
// of the volume, so the stack itself does not have to change. Every write goes through to the volume
// immediately, so the volume is intact whenever the disk is unmounted.

const (
	// diskStartTimeout is how long a disk's container may take to start on a slow machine.
	diskStartTimeout = 2 * time.Minute
	// unmountGrace is how long a disk may take to be unmounted.
	unmountGrace = 30 * time.Second
)

// backingPath is where the node's volume is mounted in the disk's container.
const backingPath = "/backing"

// mountableStacks caches the names of the stacks on whose engine a faulty disk was mounted successfully.
var mountableStacks sync.Map

// CanMountDisks returns nil if the nodes can be put on faulty disks. Otherwise, it returns an error that
// explains why they cannot. It finds out by mounting a disk.
func CanMountDisks(ctx context.Context, c *cluster.Cluster) error {
	if slices.ContainsFunc(c.Nodes(), func(n topology.NodeOutput) bool { return n.DataDirectory != "" }) {
		return errors.New("faulty disks only work with volumes, but the stack has a dataDirectory")
	}
	if _, known := mountableStacks.Load(c.Stack()); known {
		return nil
	}
	if err := checkTools(ctx, c, topology.DiskToolsImage); err != nil {
		return err
	}
	if _, err := runDiskTool(ctx, c, "", "faultydisk", "probe"); err != nil {
		return fmt.Errorf("the Docker engine cannot mount a file system from a container: %w", err)
	}
	mountableStacks.Store(c.Stack(), true)
	return nil
}

// dataVolume returns the name of a node's data volume and its path on the Docker host.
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
	result, err := c.Docker().VolumeInspect(ctx, inspected.Mounts[i].Name, client.VolumeInspectOptions{})
	if err != nil {
		return "", "", err
	}
	if result.Volume.Driver != "local" || len(result.Volume.Options) > 0 {
		return "", "", fmt.Errorf("the volume of %s is not a directory on the Docker host", node.Name)
	}
	return result.Volume.Name, result.Volume.Mountpoint, nil
}

// mountSource returns the name of a node's faulty disk in the mount table.
func mountSource(c *cluster.Cluster, node string) string { return "warren:" + c.Stack() + ":" + node }

// mountDisk puts a node's volume on a faulty disk. The node must be stopped.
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
		return fmt.Errorf("putting %s on a faulty disk: %w", node.Name, err)
	}
	err = wait.Within(ctx, diskStartTimeout, pollInterval, "the faulty disk of "+node.Name,
		func(ctx context.Context) error {
			if err := checkDiskContainerRunning(ctx, c, id); err != nil {
				return wait.Abort(err)
			}
			_, err := sendDiskCommand(ctx, c, node, disk.Command{Do: disk.Status})
			return err
		})
	if err != nil {
		return errors.Join(err, unmountDisk(context.WithoutCancel(ctx), c, node))
	}
	return nil
}

// checkDiskContainerRunning returns an error that includes the container's logs if a disk's container has
// exited.
func checkDiskContainerRunning(ctx context.Context, c *cluster.Cluster, id string) error {
	state, err := c.State(ctx, id)
	if err != nil {
		return err
	}
	if state == container.StateRunning || state == container.StateCreated {
		return nil
	}
	logs, err := c.Docker().Logs(ctx, id, 0)
	return errors.Join(fmt.Errorf("the container of the disk is %s: %s", state, logs), err)
}

// checkStopped returns an error if a node is running or paused, because its disk must not be changed then.
func checkStopped(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	state, err := c.State(ctx, node.Container)
	if err != nil {
		return err
	}
	if state == container.StateRunning || state == container.StatePaused {
		return fmt.Errorf("cannot change the disk of %s while the node is %s", node.Name, state)
	}
	return nil
}

// sendDiskCommand sends a command to a node's disk. It returns an error if the disk rejects the command.
func sendDiskCommand(
	ctx context.Context, c *cluster.Cluster, node topology.NodeOutput, cmd disk.Command,
) (disk.Report, error) {
	var report disk.Report
	fail := func(err error) (disk.Report, error) {
		return report, fmt.Errorf("sending the command %q to the disk of %s: %w", cmd.Do, node.Name, err)
	}
	disks, err := ContainersByRole(ctx, c, topology.RoleFaultyDisk, node.Name)
	if err != nil {
		return fail(err)
	}
	if len(disks) == 0 {
		return fail(errors.New("the node is not on a faulty disk"))
	}
	text, err := json.Marshal(cmd)
	if err != nil {
		return fail(err)
	}
	output, err := c.Run(ctx, disks[0].ID, "faultydisk", "tell", string(text))
	if err != nil {
		return fail(err)
	}
	if err := json.Unmarshal([]byte(output), &report); err != nil {
		return fail(err)
	}
	if report.Error != "" {
		return fail(errors.New(report.Error))
	}
	return report, nil
}

// unmountDisk takes a node's volume off its faulty disk, even if the disk's process has exited. The node
// must be stopped.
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
		// The disk unmounts itself when it stops. If it does not, the unmount command below takes care of it.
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
		return fmt.Errorf("unmounting the faulty disk of %s: %w", node.Name, err)
	}
	if _, err := runDiskTool(ctx, c, name, "rm", "-rf", backingPath+"/"+disk.DeletedFilesDir); err != nil {
		return fmt.Errorf("cleaning up after the faulty disk of %s: %w", node.Name, err)
	}
	return nil
}

// nodesOnFaultyDisks returns the nodes that have a faulty disk that is mounted or still has a container.
func nodesOnFaultyDisks(ctx context.Context, c *cluster.Cluster) ([]topology.NodeOutput, error) {
	if toolsUnavailable(ctx, c, topology.DiskToolsImage) {
		return nil, nil
	}
	output, err := runDiskTool(ctx, c, "", "faultydisk", "list")
	if err != nil {
		if CanMountDisks(ctx, c) != nil {
			return nil, nil //nolint:nilerr // If disks cannot be mounted, none is mounted.
		}
		return nil, fmt.Errorf("listing faulty disks: %w", err)
	}
	var mounted []struct{ Source string }
	if err := json.Unmarshal([]byte(output), &mounted); err != nil {
		return nil, fmt.Errorf("parsing the list of faulty disks: %w", err)
	}
	disks, err := ContainersByRole(ctx, c, topology.RoleFaultyDisk, "")
	if err != nil {
		return nil, err
	}
	hasDisk := map[string]bool{} // by mount source
	for _, m := range mounted {
		hasDisk[m.Source] = true
	}
	for _, d := range disks {
		hasDisk[mountSource(c, d.Labels[topology.LabelNode])] = true
	}
	return slices.DeleteFunc(slices.Clone(c.Nodes()), func(node topology.NodeOutput) bool {
		return !hasDisk[mountSource(c, node.Name)]
	}), nil
}

// diskHostConfig returns the configuration that lets a container mount a file system on the Docker host.
// The container must see the host's processes, and be allowed to enter the mount namespace of one of them.
// If volume is not empty, it is mounted at backingPath.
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
			"SYS_ADMIN", "SYS_PTRACE", "SYS_CHROOT", // to mount in the host's namespace
			"DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "CHOWN", // to manage the files of other users
		},
		SecurityOpt: []string{"apparmor=unconfined"}, // The default profile forbids mounting.
		Resources: container.Resources{Devices: []container.DeviceMapping{
			{PathOnHost: "/dev/fuse", PathInContainer: "/dev/fuse", CgroupPermissions: "rwm"},
		}},
	}
}

// runDiskTool runs a command in a new container of the disk tools image, and returns its output. If volume
// is not empty, that volume is mounted at backingPath.
func runDiskTool(
	ctx context.Context, c *cluster.Cluster, volume string, args ...string,
) (output string, err error) {
	result, err := c.Docker().Run(ctx, &container.Config{
		Image: topology.DiskToolsImage, Cmd: args, Labels: labels(c.Stack(), topology.RoleFault, ""),
	}, diskHostConfig(volume))
	switch {
	// If the container cannot be started, for example because /dev/fuse is missing, faulty disks are
	// definitely unavailable, and the error is returned unchanged. Other errors of the engine can leave their
	// availability unknown, which wrapEngineError records in the error.
	case err != nil && !errors.Is(err, engine.ErrStart):
		err = wrapEngineError(err)
	case err == nil && result.ExitCode != 0:
		err = fmt.Errorf("%s: exit status %d: %s", strings.Join(args, " "), result.ExitCode, result.Output())
	}
	return result.Output(), err
}

// UseFaultyDisks puts the volumes of all nodes on faulty disks, and returns when the cluster has recovered.
// The nodes that are not yet on a faulty disk are killed, all at once, and restarted. HealAll unmounts the
// disks again.
func UseFaultyDisks(ctx context.Context, c *cluster.Cluster) error {
	if err := CheckUnprotected(ctx, c); err != nil {
		return err
	}
	mounted, err := nodesOnFaultyDisks(ctx, c)
	if err != nil {
		return err
	}
	var pending []topology.NodeOutput
	for _, node := range c.Nodes() {
		if !slices.ContainsFunc(mounted, func(n topology.NodeOutput) bool { return n.Name == node.Name }) {
			pending = append(pending, node)
		}
	}
	if len(pending) == 0 {
		return nil
	}

	if err := killRunning(ctx, c, pending...); err != nil {
		return err
	}
	err = parallel.Each(pending, func(node topology.NodeOutput) error { return mountDisk(ctx, c, node) })
	if err != nil {
		return err
	}
	err = parallel.Each(pending, func(node topology.NodeOutput) error { return c.Start(ctx, node.Container) })
	if err != nil {
		return err
	}
	err = parallel.Each(pending, func(node topology.NodeOutput) error { return checkMounted(ctx, c, node) })
	if err != nil {
		return err
	}
	return awaitRecovered(ctx, c)
}

// checkMounted returns an error unless a node's data directory is on a faulty disk.
func checkMounted(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	mountEntry := " " + topology.DataPath + " " + disk.MountType + " "
	if _, err := c.Run(ctx, node.Container, "grep", "-q", mountEntry, "/proc/mounts"); err != nil {
		return fmt.Errorf("the data of %s is not on the faulty disk: %w", node.Name, err)
	}
	return nil
}

// unmountDisks takes all nodes off their faulty disks. The affected nodes are killed, and are not
// restarted.
func unmountDisks(ctx context.Context, c *cluster.Cluster) error {
	nodes, err := nodesOnFaultyDisks(ctx, c)
	if err != nil {
		return err
	}
	return parallel.Each(nodes, func(node topology.NodeOutput) error {
		// Switch off the disk's faults first. The command fails if the disk's process has exited, but then there
		// are no faults to clear.
		_, _ = sendDiskCommand(ctx, c, node, disk.Command{Do: disk.Clear})
		killErr := killRunning(ctx, c, node)
		unmountErr := unmountDisk(ctx, c, node)
		return errors.Join(killErr, unmountErr)
	})
}

// killRunning kills the given nodes in parallel if they are running, and returns when they have exited.
func killRunning(ctx context.Context, c *cluster.Cluster, nodes ...topology.NodeOutput) error {
	return parallel.Each(nodes, func(node topology.NodeOutput) error {
		state, err := c.State(ctx, node.Container)
		if err != nil {
			return err
		}
		if state != container.StateRunning && state != container.StateRestarting {
			return nil
		}
		return c.Kill(ctx, node.Container)
	})
}

// sendDiskCommands sends a command to the disks of several nodes in parallel.
func sendDiskCommands(
	ctx context.Context, c *cluster.Cluster, nodes []topology.NodeOutput, cmd disk.Command,
) error {
	return parallel.Each(nodes, func(node topology.NodeOutput) error {
		_, err := sendDiskCommand(ctx, c, node, cmd)
		return err
	})
}
