package engine

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"warren/topology"
)

// versionScript prints the version of the server in an image, by trying the command of each kind of server
// until one succeeds.
const versionScript = `rabbitmqctl version || haproxy -v || prometheus --version || alertmanager --version ||
	keepalived --version 2>&1`

var versionNumber = regexp.MustCompile(`\d+\.\d+\.\d+`)

// DescribeImage returns a human-readable description of an image, such as "version 4.3.6 (1a2b3c4d5e6f of
// 2026-11-02)". Details that cannot be determined are omitted.
func (c *Client) DescribeImage(ctx context.Context, id string) string {
	text := fmt.Sprintf("%.12s", strings.TrimPrefix(id, "sha256:"))
	if image, err := c.ImageInspect(ctx, id); err == nil && image.Created != "" {
		text += fmt.Sprintf(" of %.10s", image.Created)
	}
	if version := c.imageVersion(ctx, id); version != "" {
		return fmt.Sprintf("version %s (%s)", version, text)
	}
	return "the image " + text
}

// imageVersion returns the version of the server in an image, such as "4.3.6". It returns an empty string
// if the version cannot be determined.
func (c *Client) imageVersion(ctx context.Context, image string) string {
	result, _ := c.Probe(ctx, image, []string{"sh", "-c", versionScript})
	return versionNumber.FindString(result.Output())
}

// CopyImages copies images to another engine that cannot pull them. It returns the images that it copied
// because they were missing or older on the destination, and the images that it skipped because the
// destination has a newer version. An image whose architecture differs from the destination's is never
// copied: that is an error for one of Warren's own images, and any other image is left for the destination
// to pull.
func (c *Client) CopyImages(
	ctx context.Context, destination *Client, names ...string,
) (copied, skipped []string, err error) {
	destinationServer, err := destination.ServerVersion(ctx, client.ServerVersionOptions{})
	if err != nil {
		return nil, nil, err
	}
	for _, name := range names {
		source, err := c.ImageInspect(ctx, name)
		if err != nil {
			return nil, nil, fmt.Errorf("inspecting image %s: %w", name, err)
		}
		existing, err := destination.ImageInspect(ctx, name)
		if err != nil && !cerrdefs.IsNotFound(err) {
			return nil, nil, err
		}
		exists := err == nil

		switch {
		case exists && fingerprint(existing) == fingerprint(source):
		// The destination already has this image.
		case exists && creationTime(existing).After(creationTime(source)):
			skipped = append(skipped, name)
		case source.Architecture != destinationServer.Arch && !strings.HasPrefix(name, topology.ImagePrefix):
		// The destination will pull the image for its own architecture.
		case source.Architecture != destinationServer.Arch:
			return nil, nil, fmt.Errorf("image %s is for %s, but the host is %s: build the image on a machine with "+
				"the host's architecture", name, source.Architecture, destinationServer.Arch)
		default:
			copied = append(copied, name)
		}
	}
	if len(copied) == 0 {
		return nil, skipped, nil
	}
	saved, err := c.ImageSave(ctx, copied)
	if err != nil {
		return nil, nil, err
	}
	defer saved.Close()
	return copied, skipped, destination.loadImages(ctx, saved)
}

// creationTime returns the time at which an image was created, or the zero time if the image does not
// record it.
func creationTime(image client.ImageInspectResult) time.Time {
	createdAt, _ := time.Parse(time.RFC3339Nano, image.Created)
	return createdAt
}

// loadImages loads an archive of saved images into the engine. It reads the whole response, because loading
// is only complete when the response ends, and because the engine reports errors in the body after it has
// sent a success status.
func (c *Client) loadImages(ctx context.Context, saved io.Reader) error {
	response, err := c.ImageLoad(ctx, saved, client.ImageLoadWithQuiet(true))
	if err != nil {
		return err
	}
	defer response.Close()
	decoder := json.NewDecoder(response)
	for {
		var message struct {
			Error string `json:"error"`
		}
		err := decoder.Decode(&message)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if message.Error != "" {
			return errors.New(message.Error)
		}
	}
}

// ImageFingerprint identifies the content of an image on the engine. Unlike the image's ID, it is the same
// in Docker's classic image store and in the containerd image store.
func (c *Client) ImageFingerprint(ctx context.Context, image string) (string, error) {
	inspected, err := c.ImageInspect(ctx, image)
	if err != nil {
		return "", fmt.Errorf("inspecting image %s: %w", image, err)
	}
	return fingerprint(inspected), nil
}

// fingerprint hashes the digests of an image's uncompressed layers, its creation time and its configuration.
func fingerprint(image client.ImageInspectResult) string {
	content := fmt.Appendf(nil, "%q %d", image.RootFS.Layers, creationTime(image).UnixNano())
	if c := image.Config; c != nil {
		content = fmt.Appendf(content, "%q", []any{
			c.Env, c.Entrypoint, c.Cmd, c.User, c.WorkingDir, c.Volumes, c.Labels, c.StopSignal,
		})
	}
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:16])
}
