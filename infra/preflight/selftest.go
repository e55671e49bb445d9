package preflight

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/mod/semver"
	"golang.org/x/sync/errgroup"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/progress"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/tempnode"
	"warren/topology"
	"warren/topology/render"
)

// selfTestTimeout limits a self-test, including the boot of its temporary node. A self-test normally takes
// a few seconds.
const selfTestTimeout = 10 * time.Minute

// ImageTester runs the self-test, which checks Warren's Erlang code against a RabbitMQ image on an engine.
// The real implementation is [tempnode.SelfTest], which Go tests replace with a fake.
type ImageTester func(context.Context, *engine.Client, tempnode.SelfTestOptions) (topology.SelfTest, error)

// ImageTest contains the arguments of [LiveState.TestImage].
type ImageTest struct {
	Engines engine.Group
	Cluster *topology.Cluster
	// Cookie is the stack's Erlang cookie. It keys the digest of the settings, which can contain secrets.
	Cookie string
	// Pinned maps each host name to the ID of the RabbitMQ image that Pulumi's state records for that host.
	// The nodes keep that image even if its tag has moved, unless [topology.UpgradeVariable] is set.
	Pinned map[string]string
	// Test runs the self-test of one image.
	Test ImageTester
	// Progress receives a message whenever a temporary node is booted to test the image.
	Progress progress.Func
}

// TestImage determines which of Warren's features work with the RabbitMQ image that the nodes will run. It
// returns the result of the last deployment if the image, the settings and Warren's Erlang code are the same.
//
// The error is an *Error if Warren cannot deploy the image, if the stack would lose a feature without its
// operator's consent, if the hosts would run different versions, or if the existing nodes cannot be switched
// to the image's version of RabbitMQ or Erlang/OTP. If [topology.SkipValidationVariable] is set, no version
// is checked, and the result for a new image is empty.
func (s *LiveState) TestImage(ctx context.Context, t ImageTest) (topology.SelfTest, error) {
	ctx, cancel := context.WithTimeout(ctx, selfTestTimeout)
	defer cancel()
	images, fingerprints, err := t.images(ctx)
	if err != nil {
		return topology.SelfTest{}, err
	}
	last := s.Last.SelfTest
	isTested := !slices.ContainsFunc(fingerprints, func(fingerprint string) bool {
		return !slices.Contains(last.Images, fingerprint)
	})
	// An upgrade repeats a self-test that had failures, even if the image has not changed.
	retest := len(last.Failures) > 0 && os.Getenv(topology.UpgradeVariable) == "1"
	isCurrent := isTested && last.ModulesVersion == erlang.Version() && !retest
	skip := os.Getenv(topology.SkipValidationVariable) == "1"
	switch {
	case isCurrent && skip:
		return last, nil
	case isCurrent && last.Settings == t.settingsDigest():
		// A deployment that has failed may have upgraded nodes without recording its outputs.
		return last, s.checkReportedVersions(t, last)
	case skip:
		return topology.SelfTest{}, nil
	}

	result, err := t.run(ctx, images)
	if err != nil {
		return topology.SelfTest{}, err
	}
	result.Images, result.Settings = fingerprints, t.settingsDigest()
	if err := s.checkReportedVersions(t, result); err != nil {
		return result, err
	}
	if err := s.checkPreviousImages(ctx, t, result); err != nil {
		return result, err
	}
	return result, checkFeatures(t.Cluster, result, last)
}

// settingsDigest identifies the settings with which the image is tested.
func (t ImageTest) settingsDigest() string {
	digest := hmac.New(sha256.New, []byte(t.Cookie))
	fmt.Fprintf(digest, "%q", render.SelfTestFiles(t.Cluster))
	return fmt.Sprintf("%.8x", digest.Sum(nil))
}

// images returns the image that the nodes will run on each engine, in the order of t.Engines. It also
// returns the distinct fingerprints of those images. A fingerprint identifies an image's content, and
// unlike an image ID, it does not depend on the engine's image store.
func (t ImageTest) images(ctx context.Context) (images, fingerprints []string, err error) {
	type engineImage struct{ reference, fingerprint string }
	found, err := parallel.Map(t.Engines, func(docker *engine.Client) (engineImage, error) {
		image := t.Cluster.Image
		if pinned := t.Pinned[docker.Host]; pinned != "" && os.Getenv(topology.UpgradeVariable) != "1" {
			// If the pinned image no longer exists, the deployment reports that later.
			if _, err := docker.ImageInspect(ctx, pinned); err == nil {
				image = pinned
			}
		}
		fingerprint, err := docker.ImageFingerprint(ctx, image)
		if err != nil {
			return engineImage{}, fmt.Errorf("%w%s", err, OnHost(docker.Host))
		}
		return engineImage{image, fingerprint}, nil
	})
	if err != nil {
		return nil, nil, err
	}
	for _, image := range found {
		images = append(images, image.reference)
		fingerprints = append(fingerprints, image.fingerprint)
	}
	slices.Sort(fingerprints)
	return images, slices.Compact(fingerprints), nil
}

// run tests the image of each engine, and combines the results.
func (t ImageTest) run(ctx context.Context, images []string) (topology.SelfTest, error) {
	results := make([]topology.SelfTest, len(t.Engines))
	var group errgroup.Group
	for i, docker := range t.Engines {
		name := t.Cluster.Image + OnHost(docker.Host)
		group.Go(func() (err error) {
			results[i], err = t.Test(ctx, docker, tempnode.SelfTestOptions{
				Image: images[i], Series: t.Cluster.Series, Cluster: t.Cluster, RepeatsFailures: true,
				OnStart: func() { t.Progress.Printf("Testing the image %s.", name) },
			})
			switch {
			case err == nil:
				return nil
			case errors.Is(ctx.Err(), context.DeadlineExceeded):
				return outOfTimeError(name, fmt.Sprint("it has not finished after ", selfTestTimeout))
			default:
				return &Error{[]string{fmt.Sprintf("Warren's self-test cannot run in the image %s: %v. Choose another "+
					"warren:image. To deploy this image untested, set %s=1", name, err, topology.SkipValidationVariable)}}
			}
		})
	}
	if err := group.Wait(); err != nil {
		return topology.SelfTest{}, err
	}
	combined := results[0]
	for i, result := range results {
		if result.OTP != combined.OTP {
			return combined, &Error{[]string{fmt.Sprintf("the image %s has Erlang/OTP %d%s, but OTP %d%s: give all "+
				"hosts the same image", t.Cluster.Image, combined.OTP, OnHost(t.Engines[0].Host), result.OTP,
				OnHost(t.Engines[i].Host))}}
		}
		// A new host pulls the image that the tag points to now, whereas the others keep their pinned images.
		if result.RabbitMQ != combined.RabbitMQ {
			return combined, &Error{[]string{fmt.Sprintf("the image %s has RabbitMQ %s%s, but %s%s, and an "+
				"upgrade cannot be undone. Set warren:image to a tag that names the exact release that you "+
				"want. Alternatively, give all hosts the same image under the current tag, and run "+
				"`warren up --stack %s --upgrade`", t.Cluster.Image, combined.RabbitMQ,
				OnHost(t.Engines[0].Host), result.RabbitMQ, OnHost(t.Engines[i].Host),
				t.Cluster.QualifiedStack())}}
		}
		for _, failure := range result.Failures {
			combined.Fail(failure)
		}
	}
	return combined, nil
}

// checkReportedVersions returns an *Error if an agent reports that a node has run a newer patch release than
// the one in the image that next describes.
func (s *LiveState) checkReportedVersions(t ImageTest, next topology.SelfTest) error {
	for _, n := range s.Observed.Nodes {
		if err := t.checkPatchRelease(n.Name.Host(), n.Version.Or(""), next.RabbitMQ); err != nil {
			return err
		}
	}
	return nil
}

// checkPatchRelease returns an *Error if next is an older release of the same series than previous, the
// version that subject has run. It accepts versions that it cannot compare. The planner checks a change of
// the series.
func (t ImageTest) checkPatchRelease(subject, previous, next string) error {
	from, to := "v"+previous, "v"+next
	series := semver.MajorMinor(from)
	// Only the series is known of a node that no agent has reported.
	if series == from || series != semver.MajorMinor(to) || semver.Compare(from, to) <= 0 {
		return nil
	}
	return &Error{[]string{fmt.Sprintf("RabbitMQ cannot be downgraded: %s has run version %s, and the "+
		"image %s has %s. Set warren:image to version %[2]s or newer, or restore a backup from before the "+
		"upgrade. To deploy the older version at your own risk, set %[5]s=1",
		subject, previous, t.Cluster.Image, next, topology.SkipValidationVariable)}}
}

// checkPreviousImages returns an *Error if RabbitMQ does not support switching the existing nodes from the
// images that they have run to the image that next describes.
func (s *LiveState) checkPreviousImages(ctx context.Context, t ImageTest, next topology.SelfTest) error {
	if !s.Last.Deployed {
		return nil
	}
	series, err := topology.ParseSeries(s.Last.Series)
	if err != nil {
		return err
	}
	refusal := func(cause error, currentOTP int) error {
		return &Error{[]string{fmt.Sprintf("the nodes cannot be changed to the image %s: %v. Choose an image with "+
			"OTP %d, or deploy a new stack and move the messages with `warren migrate`", t.Cluster.Image, cause,
			currentOTP)}}
	}
	// The last deployment recorded the versions in its image, but may have failed before any node ran that
	// image. The images of the existing containers are therefore checked, and the recorded versions are only
	// used if no container has run.
	var checked []ObjectKey
	for key, c := range s.Containers {
		image := ObjectKey{key.Host, c.Image}
		if c.Role != topology.RoleNode || !c.HasRun || slices.Contains(checked, image) {
			continue
		}
		checked = append(checked, image)
		options := tempnode.SelfTestOptions{Image: c.Image, Series: series}
		running, err := t.Test(ctx, t.Engines.On(key.Host), options)
		if err != nil {
			return fmt.Errorf("determining the versions that %s runs: %w", key.Name, err)
		}
		if err := topology.CheckOTPForRollingRestart(running.OTP, next); err != nil {
			return refusal(err, running.OTP)
		}
		if err := t.checkPatchRelease(key.Name, running.RabbitMQ, next.RabbitMQ); err != nil {
			return err
		}
	}
	// A restore has filled the volumes from an archive, and has compared the image with that archive.
	if len(checked) > 0 || len(s.volumes) == 0 || os.Getenv(topology.RestoringVariable) == "1" {
		return nil
	}
	if err := topology.CheckOTPForData(s.Last.SelfTest.OTP, next.OTP); err != nil {
		return refusal(err, s.Last.SelfTest.OTP)
	}
	return t.checkPatchRelease("the stack", s.Last.SelfTest.RabbitMQ, next.RabbitMQ)
}
