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

	"warren/internal/progress"
	"warren/topology"
)

// pullProgressInterval is the time between two reports of a pull's progress.
const pullProgressInterval = 3 * time.Second

// Pull pulls an image from its registry, unless the engine already has it. It uses the credentials that
// `docker login` has stored on this machine, and reports progress every few seconds. The error explains why
// the pull failed and what to do.
//
// Warren's own images are only ever built locally and are never pulled, because in the public registry,
// their names belong to someone else.
func (c *Client) Pull(ctx context.Context, image string, report progress.Func) error {
	_, err := c.ImageInspect(ctx, image)
	if err == nil {
		return nil
	}
	if !cerrdefs.IsNotFound(err) {
		return fmt.Errorf("inspecting image %s: %w", image, err)
	}
	if topology.IsOwnImage(image) {
		return fmt.Errorf("the engine at %s does not have the image %s. Warren builds that image with `warren "+
			"images`, and never pulls it", c.DaemonHost(), image)
	}
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return fmt.Errorf("%q is not a valid image name: %w", image, err)
	}
	registry := reference.Domain(named)
	label := "Pulling " + image
	if c.Host != "" {
		label += " on host " + c.Host
	}
	report.Printf("%s.", label)
	err = c.pull(ctx, image, encodedRegistryAuth(registry), func(done, total int64) {
		report.Printf("%s: %d of %d MB.", label, done/1e6, total/1e6)
	})
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return explainPullError(image, registry, err)
}

// pull requests the image and reads the whole response, because the engine reports errors in the body after
// it has sent a success status.
func (c *Client) pull(ctx context.Context, image, auth string, onProgress func(done, total int64)) error {
	response, err := c.ImagePull(ctx, image, client.ImagePullOptions{RegistryAuth: auth})
	if err != nil {
		return err
	}
	defer response.Close()
	type layer struct{ Current, Total int64 }
	layers := map[string]layer{}
	lastReport := time.Now()
	decoder := json.NewDecoder(response)
	for {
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
		if time.Since(lastReport) >= pullProgressInterval {
			var sum layer
			for _, l := range layers {
				sum.Current += l.Current
				sum.Total += l.Total
			}
			onProgress(sum.Current, sum.Total)
			lastReport = time.Now()
		}
	}
}

// encodedRegistryAuth returns the user's login for a registry, encoded for the engine's API. It returns an
// empty string if there is no login or it cannot be read. Public images can still be pulled in that case,
// and the error for any other image recommends `docker login`.
func encodedRegistryAuth(registry string) string {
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

// pullFailures lists the common reasons for a failed pull, in the order in which they are matched. The
// engine only reports them as text, and the wording depends on whether it uses the classic or the
// containerd image store. Both reason and remedy are format strings that receive the name of the registry.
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
