package component

import (
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
)

// redeployOlderCluster deploys a cluster whose nodes run RabbitMQ 4.3, and whose state records a release. It
// returns the image that the nodes get.
func redeployOlderCluster(t *testing.T, recorded string, args ClusterArgs) (string, error) {
	t.Helper()
	docker := deployedEngine()
	for _, c := range docker.Containers {
		c.Labels[topology.LabelSeries] = "4.3"
	}
	series, _ := topology.SeriesOfTag(recorded)
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	r.Outputs["rabbitmqSeries"] = series.String()
	r.Outputs["selfTest"] = map[string]any{"rabbitmq": recorded}
	args.Name, args.PlainNames = enginetest.Stack, true
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := newCluster(ctx, enginetest.Stack, args, docker)
		return err
	}, pulumitest.WithRecorder(r))
	if err != nil {
		return "", err
	}
	return nodeImage(r), nil
}

func nodeImage(r *pulumitest.Recorder) string {
	return r.OfType("docker:index/remoteImage:RemoteImage")["rabbitmq-image"].Inputs["name"].StringValue()
}

func TestOnlyTheUserChangesTheSeries(t *testing.T) {
	inFile := func(image string) ClusterArgs { return *parseStackArgs(map[string]string{"image": image}) }
	for name, test := range map[string]struct {
		args ClusterArgs
		want string
	}{
		"no image in a Go program":   {ClusterArgs{}, "rabbitmq:4.3.6-management"},
		"the default in Pulumi.yaml": {inFile(""), "rabbitmq:4.3.6-management"},
		"the image of the dev stack": {inFile(topology.LocalImage), "warren/rabbitmq:4.3"},
		"an upgrade in a stack file": {inFile(topology.OfficialImage), topology.OfficialImage},
		"an upgrade in a Go program": {
			ClusterArgs{Settings: topology.Config{Image: topology.OfficialImage, Series: "4.4"}},
			topology.OfficialImage,
		},
	} {
		image, err := redeployOlderCluster(t, "4.3.6", test.args)
		require.NoError(t, err, name)
		assert.Equal(t, test.want, image, name)
	}
}

func TestTheConstantOfTheDefaultImageUpgradesNoCluster(t *testing.T) {
	args := ClusterArgs{Settings: topology.Config{Image: topology.OfficialImage}}
	_, err := redeployOlderCluster(t, "4.3.6", args)
	assert.ErrorContains(t, err, "to stay, set it to rabbitmq:4.3.6-management")
	assert.ErrorContains(t, err, `set warren:series to "4.4"`)
}

// A deployment records its outputs even if it fails before any node has run the new image.
func TestAnAbandonedUpgradeDoesNotContinueByItself(t *testing.T) {
	_, err := redeployOlderCluster(t, "4.4.2", ClusterArgs{})
	assert.ErrorContains(t, err, "the cluster has run RabbitMQ 4.3")
}

func TestANewStackGetsTheNewestLocalImage(t *testing.T) {
	const older, newer = "warren/rabbitmq:4.3", "warren/rabbitmq:4.4"
	for missing, want := range map[string]string{older: newer, newer: older} {
		docker := &enginetest.Fake{MissingImages: map[string]error{missing: nil}}
		r, err := deploy(t, docker, map[string]string{"image": topology.LocalImage})
		require.NoError(t, err)
		assert.Equal(t, want, nodeImage(r))
	}
}
