package restore

import (
	"context"
	"fmt"
	"regexp"
	"slices"

	cerrdefs "github.com/containerd/errdefs"
	"golang.org/x/mod/semver"

	"warren/internal/engine"
	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/tempnode"
	"warren/operate/backup/archive"
	"warren/topology"
)

// sandboxImage returns the image for a sandbox, the temporary node that boots the archive's data, and pulls
// that image if necessary. requestedImage is the image that the user specified, if any.
func sandboxImage(
	ctx context.Context, h archive.Header, docker *engine.Client, requestedImage string, progress progress.Func,
) (string, error) {
	image := requestedImage
	if image == "" {
		var err error
		image, err = defaultImage(h, func(reference string) (bool, error) {
			_, err := docker.ImageInspect(ctx, reference)
			if cerrdefs.IsNotFound(err) {
				return false, nil
			}
			return err == nil, err
		})
		if err != nil {
			return "", err
		}
	}
	if err := checkImage(ctx, h, docker, image, progress); err != nil {
		return "", fmt.Errorf("%w. Choose an image with --image", err)
	}
	return image, nil
}

// defaultImage returns the exact image that the nodes ran if it is on the engine, or else the image that
// now has the same name. The name comes from the archive, which is untrusted, so an image that would have
// to be pulled is accepted only if it is an official RabbitMQ image.
func defaultImage(h archive.Header, isOnEngine func(reference string) (bool, error)) (string, error) {
	for _, reference := range []string{h.ImageID, h.Image} {
		found, err := isOnEngine(reference)
		if err != nil {
			return "", err
		}
		if found {
			return reference, nil
		}
	}
	if topology.IsOfficialImage(h.Image) {
		return h.Image, nil
	}
	return "", fmt.Errorf("the archive names the image %s, which is not on the engine. It was not pulled, "+
		"because it is not an official image. Choose an image that you trust, such as --image "+
		"rabbitmq:%s-management", h.Image, h.RabbitMQ)
}

// checkImage pulls an image if necessary, and returns an error unless it can boot the data of the archive.
func checkImage(
	ctx context.Context, h archive.Header, docker *engine.Client, image string, progress progress.Func,
) error {
	if err := docker.Pull(ctx, image, func(line string) { progress.Printf("%s", line) }); err != nil {
		return err
	}
	series, known := topology.SeriesOfTag(h.RabbitMQ)
	if !known {
		return fmt.Errorf("the archive names the unknown RabbitMQ version %q", h.RabbitMQ)
	}
	selfTest, err := tempnode.SelfTest(ctx, docker, tempnode.SelfTestOptions{
		Image: image, Series: series, OnStart: func() { progress.Printf("Testing the image %s.", image) },
	})
	if err != nil {
		return fmt.Errorf("testing the image %s: %w", image, err)
	}
	if err := checkVersion(h, image, selfTest.RabbitMQ); err != nil {
		return err
	}
	if err := topology.CheckOTPForData(h.OTP, selfTest.OTP); err != nil {
		return fmt.Errorf("the image %s cannot restore the archive: %w. The nodes ran the image %s", image, err,
			h.Image)
	}
	if err := selfTest.Check(topology.FeatureBackup); err != nil {
		return fmt.Errorf("the image %s cannot restore the archive: %w. The nodes ran the image %s", image, err,
			h.Image)
	}
	return nil
}

// checkVersion checks the RabbitMQ version that an image contains. It returns an error unless RabbitMQ can
// be upgraded to that version in one step from the version that wrote the archive.
func checkVersion(h archive.Header, image, version string) error {
	written, _ := topology.SeriesOfTag(h.RabbitMQ)
	series, isKnown := topology.SeriesOfTag(version)
	if isKnown && written.SupportsUpgradeTo(series) && semver.Compare("v"+version, "v"+h.RabbitMQ) >= 0 {
		return nil
	}
	return fmt.Errorf("the archive was written by RabbitMQ %s, and the image %s contains %q. A restore needs "+
		"the same version, or a later one of the same or the next series. The nodes ran the image %s",
		h.RabbitMQ, image, version, h.Image)
}

// bootSpace is the disk space in bytes that a node needs to boot, in addition to its data.
const bootSpace = 128 << 20

// checkDiskSpace returns an error unless the volumes of the nodes fit on an engine without raising a disk
// alarm on any node that runs there. directory is the destination of the data, or empty for Docker volumes.
func checkDiskSpace(
	ctx context.Context, a *archive.Archive, docker *engine.Client, image, directory string, nodes []string,
) error {
	free, err := docker.FreeDisk(ctx, image, directory)
	if err != nil {
		return fmt.Errorf("measuring the free disk space of the engine at %s: %w", docker.DaemonHost(), err)
	}
	limit, err := diskFreeLimitOn(ctx, docker)
	if err != nil {
		return err
	}
	if err := checkFits(a, free, nodes, limit); err != nil {
		return fmt.Errorf("the engine at %s %w", docker.DaemonHost(), err)
	}
	return nil
}

var diskFreeLimitSetting = regexp.MustCompile(`(?m)^disk_free_limit\.absolute = (\d+)$`)

// diskFreeLimitOn returns the highest disk_free_limit of the nodes that run on an engine, or 0 if there are
// none.
func diskFreeLimitOn(ctx context.Context, docker *engine.Client) (int64, error) {
	nodes, err := docker.Running(ctx, engine.Labeled(topology.RoleLabel(topology.RoleNode)))
	if err != nil {
		return 0, err
	}
	var highest int64
	for _, node := range nodes {
		settings, err := docker.ReadFile(ctx, node.ID, topology.RabbitMQConfPath)
		if err != nil {
			continue // The container has just been removed.
		}
		if match := diskFreeLimitSetting.FindSubmatch(settings); match != nil {
			highest = max(highest, topology.Size(match[1]).Bytes())
		}
	}
	return highest, nil
}

// checkFits returns an error unless the volumes of the nodes fit into the free space and still leave
// diskFreeLimit free. Both values are in bytes. The error text starts with a verb, because the caller
// prefixes it with "the engine at ADDRESS".
func checkFits(a *archive.Archive, free int64, nodes []string, diskFreeLimit int64) error {
	var neededBytes int64
	for _, node := range nodes {
		neededBytes += a.VolumeSizes[node] + bootSpace
	}
	if free-diskFreeLimit >= neededBytes {
		return nil
	}
	reserved := ""
	if diskFreeLimit > 0 {
		reserved = fmt.Sprintf(", and %s must stay free to avoid a disk alarm", english.Bytes(diskFreeLimit))
	}
	return fmt.Errorf("has %s of free disk space, but unpacking the archive takes %s%s. Nothing was unpacked: "+
		"free some space", english.Bytes(free), english.Bytes(neededBytes), reserved)
}

// checkClusterDiskSpace calls checkDiskSpace for each engine of a cluster that is being restored.
func checkClusterDiskSpace(
	ctx context.Context, a *archive.Archive, c *topology.Cluster, engines engine.Group,
) error {
	for _, docker := range engines {
		var nodes []string
		for _, node := range c.Nodes {
			if engines.On(node.Host) == docker && slices.Contains(a.Nodes, node.Name) {
				nodes = append(nodes, node.Name)
			}
		}
		if len(nodes) == 0 {
			continue
		}
		if err := checkDiskSpace(ctx, a, docker, c.Image, c.DataDirectoryOn(docker.Host), nodes); err != nil {
			return err
		}
	}
	return nil
}
