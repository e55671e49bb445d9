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

// versionScript prints the version of the server in an image.
const versionScript = `rabbitmqctl version || haproxy -v || prometheus --version || alertmanager --version ||
	keepalived --version 2>&1`

var versionNumber = regexp.MustCompile(`\d+\.\d+\.\d+`)

// DescribeImage names an image for people, as far as the engine and the image tell: "version 4.3.6
// (1a2b3c4d5e6f of 2026-11-02)".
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

// imageVersion returns the version of the server in an image, such as "4.3.6"; empty if it does not tell.
func (c *Client) imageVersion(ctx context.Context, image string) string {
	result, _ := c.Probe(ctx, image, []string{"sh", "-c", versionScript})
	return versionNumber.FindString(result.Output())
}

// CopyImages brings images to another engine, which can't pull them. It returns the names of those that it
// has copied, because the other had none or an older one, and of those of which the other has kept a newer
// one. It fails if one of Warren's own is for another processor than the other engine's.
func (c *Client) CopyImages(
	ctx context.Context, to *Client, names ...string,
) (copied, kept []string, err error) {
	target, err := to.ServerVersion(ctx, client.ServerVersionOptions{})
	if err != nil {
		return nil, nil, err
	}
	for _, name := range names {
		own, err := c.ImageInspect(ctx, name)
		if err != nil {
			return nil, nil, fmt.Errorf("image %s: %w", name, err)
		}
		switch there, err := to.ImageInspect(ctx, name); {
		case err != nil && !cerrdefs.IsNotFound(err):
			return nil, nil, err
		case err == nil && fingerprint(there) == fingerprint(own):
		case err == nil && created(there).After(created(own)):
			kept = append(kept, name)
		case own.Architecture != target.Arch && !strings.HasPrefix(name, topology.ImagePrefix): // the host pulls it
		case own.Architecture != target.Arch:
			return nil, nil, fmt.Errorf("image %s is for %s, and the host is %s: make the image on a machine like it",
				name, own.Architecture, target.Arch)
		default:
			copied = append(copied, name)
		}
	}
	if len(copied) == 0 {
		return nil, kept, nil
	}
	saved, err := c.ImageSave(ctx, copied)
	if err != nil {
		return nil, nil, err
	}
	defer saved.Close()
	return copied, kept, to.loadImages(ctx, saved)
}

// created is when an image was made; the zero time if it does not say so.
func created(image client.ImageInspectResult) time.Time {
	at, _ := time.Parse(time.RFC3339Nano, image.Created)
	return at
}

// loadImages loads saved images. It reads the engine's answer to its end, which is when all is loaded. The
// engine says there what went wrong, after a status that promised success.
func (c *Client) loadImages(ctx context.Context, saved io.Reader) error {
	answer, err := c.ImageLoad(ctx, saved, client.ImageLoadWithQuiet(true))
	if err != nil {
		return err
	}
	defer answer.Close()
	for decoder := json.NewDecoder(answer); ; {
		var message struct {
			Error string `json:"error"`
		}
		switch err := decoder.Decode(&message); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case message.Error != "":
			return errors.New(message.Error)
		}
	}
}

// ImageFingerprint identifies the content of an image on the engine. Unlike the image's ID, it is the same
// in Docker's classic image store and in the containerd image store.
func (c *Client) ImageFingerprint(ctx context.Context, image string) (string, error) {
	inspected, err := c.ImageInspect(ctx, image)
	if err != nil {
		return "", fmt.Errorf("inspect the image %s: %w", image, err)
	}
	return fingerprint(inspected), nil
}

// fingerprint hashes the digests of an image's uncompressed layers, its creation time and its configuration.
func fingerprint(image client.ImageInspectResult) string {
	content := fmt.Appendf(nil, "%q %d", image.RootFS.Layers, created(image).UnixNano())
	if c := image.Config; c != nil {
		content = fmt.Appendf(content, "%q", []any{
			c.Env, c.Entrypoint, c.Cmd, c.User, c.WorkingDir, c.Volumes, c.Labels, c.StopSignal,
		})
	}
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:16])
}
