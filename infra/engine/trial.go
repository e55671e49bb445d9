package engine

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"

	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/api/types/network"
	"github.com/docker/go-connections/nat"

	"warren/internal/dockerhost"
)

// copier is the part of Docker's client that puts files into a container.
type copier interface {
	CopyToContainer(
		ctx context.Context, container, folder string, content io.Reader, options container.CopyToContainerOptions,
	) error
}

// OpenFiles returns how many files a process in a container may open if so many are asked for. It is fewer if
// the engine has a lower limit that it can't raise. The engine does not tell its limit, so a container of the
// image is started to find out. It ends at once, and is removed.
func OpenFiles(ctx context.Context, docker Client, image string, wanted int) (int, error) {
	limit := []*container.Ulimit{{Name: "nofile", Soft: int64(wanted), Hard: int64(wanted)}}
	granted, err := trial(ctx, docker, image, limit)
	if err != nil && strings.Contains(err.Error(), "rlimit") {
		granted, err = trial(ctx, docker, image, nil)
		granted = min(granted, wanted)
	}
	return granted, err
}

// FreeDisk returns how many bytes are free where the engine keeps its containers and volumes. A container of
// the image looks, since the engine does not say.
func FreeDisk(ctx context.Context, docker Client, image string) (int64, error) {
	_, text, err := run(ctx, docker, image, []string{"stat", "-f", "-c", "%a %S", "/"}, isolated(), nil)
	if err != nil {
		return 0, err
	}
	var blocks, size int64
	if _, err := fmt.Sscan(text, &blocks, &size); err != nil {
		return 0, fmt.Errorf("free disk space: %q: %w", text, err)
	}
	return blocks * size, nil
}

// trial returns the limit on open files in a container with these limits.
func trial(
	ctx context.Context, docker Client, image string, limits []*container.Ulimit,
) (granted int, err error) {
	host := isolated()
	host.Ulimits = limits
	_, text, err := run(ctx, docker, image, []string{"sh", "-c", "ulimit -Hn"}, host, nil)
	switch {
	case err != nil:
		return 0, err
	case text == "unlimited":
		return 1 << 30, nil
	}
	granted, err = strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("what a container may open: %w", err)
	}
	return granted, nil
}

// Try runs a command in a container of an image, with files in its root folder and without a network. It
// returns the command's exit status and its output. Nothing of the container is left.
func Try(
	ctx context.Context, docker Client, image string, command []string, files map[string]string,
) (status int, output string, err error) {
	return run(ctx, docker, image, command, isolated(), files)
}

// versionScript prints the version of the server in an image.
const versionScript = `rabbitmqctl version || haproxy -v || prometheus --version || alertmanager --version ||
	keepalived --version 2>&1`

var versionNumber = regexp.MustCompile(`\d+\.\d+\.\d+`)

// DescribeImage names an image for people, as far as the engine and the image tell: "version 4.3.6
// (1a2b3c4d5e6f of 2026-11-02)".
func DescribeImage(ctx context.Context, docker Client, id string) string {
	text := fmt.Sprintf("%.12s", strings.TrimPrefix(id, "sha256:"))
	if image, err := docker.ImageInspect(ctx, id); err == nil && image.Created != "" {
		text += fmt.Sprintf(" of %.10s", image.Created)
	}
	_, printed, _ := Try(ctx, docker, id, []string{"sh", "-c", versionScript}, nil)
	if version := versionNumber.FindString(printed); version != "" {
		return fmt.Sprintf("version %s (%s)", version, text)
	}
	return "the image " + text
}

// HasAddress tells whether the engine's machine has an IP address, so that ports of containers can be
// published there. The engine does not say, so a container of the image is started to find out, and removed.
func HasAddress(ctx context.Context, docker Client, image, address string) (bool, error) {
	const port = "1/tcp" // any; the engine chooses the one on the machine
	_, _, err := run(ctx, docker, image, []string{"true"},
		&container.HostConfig{PortBindings: nat.PortMap{port: {{HostIP: address}}}}, nil)
	if err != nil && strings.Contains(err.Error(), "cannot assign requested address") {
		return false, nil
	}
	return err == nil, err
}

// isolated is a container without a network.
func isolated() *container.HostConfig { return &container.HostConfig{NetworkMode: network.NetworkNone} }

func run(
	ctx context.Context, docker Client, image string, command []string, host *container.HostConfig,
	files map[string]string,
) (status int, output string, err error) {
	able, ok := docker.(dockerhost.Runner)
	if !ok {
		return 0, "", errors.New("this client runs no containers")
	}
	config := &container.Config{Image: image, Entrypoint: command, ExposedPorts: nat.PortSet{}}
	for port := range host.PortBindings {
		config.ExposedPorts[port] = struct{}{}
	}
	created, err := able.ContainerCreate(ctx, config, host, nil, nil, "")
	if err != nil {
		return 0, "", err
	}
	if err := put(ctx, docker, created.ID, files); err != nil {
		return 0, "", errors.Join(err, dockerhost.CleanUp(ctx, docker, created.ID))
	}
	ended, err := dockerhost.RunCreated(ctx, able, created.ID)
	return ended.ExitCode, ended.Output(), err
}

// put puts files into the root folder of a container.
func put(ctx context.Context, docker Client, id string, files map[string]string) error {
	copies, ok := docker.(copier)
	if !ok || len(files) == 0 {
		return nil
	}
	packed, err := archive(files)
	if err != nil {
		return err
	}
	return copies.CopyToContainer(ctx, id, "/", packed, container.CopyToContainerOptions{})
}

// archive packs files that everybody may read, as the engine takes them.
func archive(files map[string]string) (io.Reader, error) {
	var packed bytes.Buffer
	writer := tar.NewWriter(&packed)
	for name, text := range files {
		err := writer.WriteHeader(&tar.Header{Name: name, Mode: 0o444, Size: int64(len(text))})
		if err == nil {
			_, err = writer.Write([]byte(text))
		}
		if err != nil {
			return nil, err
		}
	}
	return &packed, writer.Close()
}
