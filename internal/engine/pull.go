package engine

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/docker/cli/cli/config"
	"github.com/moby/moby/client"

	"warren/topology"
)

// pullProgressInterval is the time between two reports of a pull's progress.
const pullProgressInterval = 3 * time.Second

// Pull gets an image from its registry, unless the engine has it. It logs in with the credentials that
// `docker login` has stored on this machine, and calls progress with a sentence every few seconds. The error
// says why the pull has failed, and what to do.
//
// Warren's own images are never pulled, because their names belong to somebody else in a public registry.
func (c *Client) Pull(ctx context.Context, image string, progress func(text string)) error {
	_, err := c.ImageInspect(ctx, image)
	if err == nil {
		return nil
	}
	if !cerrdefs.IsNotFound(err) {
		return fmt.Errorf("look up the image %s: %w", image, err)
	}
	if topology.IsOwnImage(image) {
		return fmt.Errorf("the engine at %s does not have the image %s. Warren builds that image with `warren "+
			"images`, and never pulls it", c.DaemonHost(), image)
	}
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return fmt.Errorf("%q is not the name of an image: %w", image, err)
	}
	registry := reference.Domain(named)
	label := "Pulling " + image
	if c.Host != "" {
		label += " on host " + c.Host
	}
	progress(label + ".")
	err = c.pull(ctx, image, credentials(registry), func(done, total int64) {
		progress(fmt.Sprintf("%s: %d of %d MB.", label, done/1e6, total/1e6))
	})
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return explainPullError(image, registry, err)
}

// pull reads the engine's answer to its end. The engine reports errors there, after a status of success.
func (c *Client) pull(ctx context.Context, image, auth string, progress func(done, total int64)) error {
	answer, err := c.ImagePull(ctx, image, client.ImagePullOptions{RegistryAuth: auth})
	if err != nil {
		return err
	}
	defer answer.Close()
	type layer struct{ Current, Total int64 }
	layers, reported := map[string]layer{}, time.Now()
	for decoder := json.NewDecoder(answer); ; {
		var message struct {
			ID, Status     string
			ProgressDetail layer
			ErrorDetail    struct{ Message string }
		}
		err := decoder.Decode(&message)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if message.ErrorDetail.Message != "" {
			return errors.New(message.ErrorDetail.Message)
		}
		switch message.Status {
		case "Downloading":
			layers[message.ID] = message.ProgressDetail
		case "Download complete":
			size := layers[message.ID].Total
			layers[message.ID] = layer{size, size}
		}
		if time.Since(reported) >= pullProgressInterval {
			var sum layer
			for _, l := range layers {
				sum.Current += l.Current
				sum.Total += l.Total
			}
			progress(sum.Current, sum.Total)
			reported = time.Now()
		}
	}
}

// credentials returns the user's login for a registry in the form that the engine accepts. It is empty if
// there is none or it cannot be read. Public images are then still pulled, and the error for any other image
// recommends `docker login`.
func credentials(registry string) string {
	if registry == "docker.io" {
		registry = "https://index.docker.io/v1/" // This is the key under which `docker login` stores it.
	}
	file, err := config.Load(config.Dir())
	if err != nil {
		return ""
	}
	login, err := file.GetAuthConfig(registry)
	if err != nil || login.Username == "" && login.IdentityToken == "" && login.RegistryToken == "" {
		return ""
	}
	text, err := json.Marshal(login) //nolint:gosec // The engine needs the password.
	if err != nil {
		return ""
	}
	return base64.URLEncoding.EncodeToString(text)
}

// pullFailures are the usual reasons for a failed pull, in the order in which they are tried. The engine only
// reports them as text, which differs between its two image stores. A format receives the registry's name.
var pullFailures = []struct {
	pattern        *regexp.Regexp
	reason, remedy string
}{
	{
		regexp.MustCompile(`(?i)toomanyrequests|too many requests|rate limit`),
		"the rate limit of %s is exceeded", "Wait, log in with `docker login %s`, or use a registry mirror",
	},
	{
		regexp.MustCompile(`(?i)unauthorized|no basic auth credentials|access denied|denied:|forbidden`),
		"%s requires a login, or has no such repository",
		"Check the name, and run `docker login %s` on this machine",
	},
	{
		regexp.MustCompile(`(?i)manifest unknown|name unknown|not found|no matching manifest`),
		"%s has no such tag for this platform", "Check the name and the tag against those in %s",
	},
	{
		regexp.MustCompile(`(?i)dial tcp|no such host|timeout|deadline exceeded|connection re|tls:|x509:`),
		"the engine cannot reach %s",
		"Check the engine's connection to %s, or copy the image to the engine with `docker save` and `docker load`",
	},
}

func explainPullError(image, registry string, err error) error {
	for _, failure := range pullFailures {
		if failure.pattern.MatchString(err.Error()) {
			return fmt.Errorf("the image %s cannot be pulled, because %s. %s (%w)", image,
				fmt.Sprintf(failure.reason, registry), fmt.Sprintf(failure.remedy, registry), err)
		}
	}
	return fmt.Errorf("the image %s cannot be pulled: %w", image, err)
}
