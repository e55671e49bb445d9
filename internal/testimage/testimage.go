// Package testimage names the RabbitMQ image on which the journey, the cluster tests and the benchmarks run.
package testimage

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"sync"

	"github.com/distribution/reference"

	"warren/topology"
)

// Variable is the environment variable that selects the image. Its tag must begin with the series.
const Variable = "WARREN_TEST_IMAGE"

// IsChosen reports whether [Variable] is set.
func IsChosen() bool { return os.Getenv(Variable) != "" }

// Reference returns the image under test. Without [Variable], that is the image that `images/build rabbitmq`
// has provided on this machine.
func Reference() string {
	if IsChosen() {
		return os.Getenv(Variable)
	}
	return localImage()
}

var localImage = sync.OnceValue(func() string {
	return topology.NewestLocalImage(func(image string) bool { return isPresent(context.Background(), image) })
})

// Series returns the series of the image under test. It panics if [Prepare] would reject the image's tag.
func Series() topology.Series {
	series, err := seriesOf(Reference())
	if err != nil {
		panic(err)
	}
	return series
}

// Of returns the image under test if it has the given series, such as "4.0", and otherwise the image that
// images/build provides for that series.
func Of(series string) string {
	if series == Series().String() {
		return Reference()
	}
	return topology.LocalImage + ":" + series
}

// Prepare checks the value of [Variable], if it is set, and pulls that image unless the engine has it.
func Prepare(ctx context.Context) error {
	if !IsChosen() {
		return nil
	}
	image := Reference()
	if _, err := seriesOf(image); err != nil || isPresent(ctx, image) {
		return err
	}
	if output, err := exec.CommandContext(ctx, "docker", "pull", image).CombinedOutput(); err != nil {
		return fmt.Errorf("%s is %s, which is not on the engine and cannot be pulled: %w\n%s", Variable, image,
			err, output)
	}
	return nil
}

func isPresent(ctx context.Context, image string) bool {
	return exec.CommandContext(ctx, "docker", "image", "inspect", image).Run() == nil
}

func seriesOf(image string) (topology.Series, error) {
	named, _ := reference.ParseNormalizedNamed(image) // An invalid reference has no tag.
	if tagged, hasTag := named.(reference.Tagged); hasTag {
		if series, found := topology.SeriesOfTag(tagged.Tag()); found {
			return series, nil
		}
	}
	return topology.Series{}, fmt.Errorf("%s is %q, whose tag does not indicate the RabbitMQ series: use a "+
		"reference such as %s", Variable, image, topology.OfficialImage)
}
