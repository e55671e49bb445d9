package component

import (
	"testing"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/stackconfig"
)

func TestTwoClustersInOneProgram(t *testing.T) {
	r := runProgram(t, func(ctx *pulumi.Context) error {
		for _, name := range []string{"orders", "payments"} {
			if _, err := newCluster(ctx, name, ClusterArgs{}, &enginetest.Fake{}); err != nil {
				return err
			}
		}
		return nil
	})
	image := r.OfType(pulumitest.Image)["orders-rabbitmq-image"]
	assert.Equal(t, topology.OfficialImage, image.Inputs["name"].StringValue())
	assert.ElementsMatch(t, []string{"orders-network", "payments-network"},
		mapKeys(r.OfType(pulumitest.Network)))
	containers := r.OfType(pulumitest.Container)
	// Each cluster has ten containers: three nodes, their three join jobs, HAProxy, its config job, the
	// reconcile job and the node template.
	assert.Len(t, containers, 2*10)
	assert.Equal(t, "warren-warren-test-orders-rabbit1",
		containers["orders-rabbit1"].Inputs["name"].StringValue())
	// "make-way-for-" names the hook that removes a node's old container before the new one is created.
	assert.Equal(t, []string{"make-way-for-payments-rabbit1"}, containers["payments-rabbit1"].BeforeCreate)
}

// Renaming a deployed cluster is refused. Under the new name, Pulumi would create new volumes and delete
// the old volumes with all their messages.
func TestClustersKeepTheirNames(t *testing.T) {
	deploy := func(name string) error {
		state := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
		return pulumi.RunErr(func(ctx *pulumi.Context) error {
			_, err := newCluster(ctx, "orders", ClusterArgs{Name: name, PlainNames: true}, deployedEngine())
			return err
		}, pulumitest.WithRecorder(state))
	}
	require.NoError(t, deploy(enginetest.Stack))
	assert.ErrorContains(t, deploy("renamed"), "this cluster was deployed under the name test")
}

// Pulumi does not notice that a container was removed. The missing container must therefore get a new value
// for its generation label, a label whose only purpose is to make Pulumi recreate the container.
func TestAMissingContainerIsRecreated(t *testing.T) {
	docker := deployedEngine()
	// Remove the container of rabbit3.
	docker.Containers = docker.Containers[:2]
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	require.NoError(t, deployWith(t, r, docker, nil))
	containers := r.OfType(pulumitest.Container)
	assert.Equal(t, "1", containers["rabbit2"].Labels()[topology.LabelGeneration])
	assert.NotEqual(t, "1", containers["rabbit3"].Labels()[topology.LabelGeneration])
}

func TestClusterArgsAreOptional(t *testing.T) {
	t.Setenv("DOCKER_HOST", "unix:///no/such/engine")
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := NewCluster(ctx, "orders", nil)
		return err
	}, pulumitest.WithRecorder(&pulumitest.Recorder{}))
	require.ErrorContains(t, err, "no Docker engine answers")
	assert.ErrorContains(t, err, "unix:///no/such/engine", "the engine must be taken from DOCKER_HOST")
}

// Pulumi's Docker provider may use a different engine from the one that Warren inspected, for example if
// the provider is set by a resource option or inherited from the parent resource. Warren would find no
// volumes on the inspected engine, and Pulumi would replace all volumes on the provider's engine. The
// deployment must be refused, even if the inspected engine does have volumes because another cluster has
// left them there.
func TestNothingIsDeclaredOnAnEngineThatWasNotInspected(t *testing.T) {
	deploy := func(docker *enginetest.Fake) error {
		r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
		err := deployWith(t, r, docker, nil)
		assert.Empty(t, r.OfType(pulumitest.Volume))
		assert.Empty(t, r.OfType(pulumitest.Container))
		for _, network := range r.OfType(pulumitest.Network) {
			assert.Subset(t, network.IgnoreChanges, []string{"labels", "ipv6"}, "the network itself is not replaced")
		}
		return err
	}
	err := deploy(&enginetest.Fake{PulumiUsesOtherEngine: true})
	require.ErrorContains(t, err, "the component's engine argument")
	require.ErrorContains(t, err, "WARREN_LOST=1")
	// The inspected engine has volumes that another Pulumi state owns.
	leftovers := map[string]string{topology.LabelOwner: "4567"}
	assert.ErrorContains(t,
		deploy(&enginetest.Fake{PulumiUsesOtherEngine: true, VolumeCount: 3, VolumeLabels: leftovers}),
		"another")
}

func TestTheDockerContextSettingIsRefused(t *testing.T) {
	t.Setenv("DOCKER_HOST", "unix:///no/such/engine")
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := NewCluster(ctx, "orders", nil)
		return err
	}, pulumitest.WithRecorder(&pulumitest.Recorder{}), func(info *pulumi.RunInfo) {
		info.Config = map[string]string{"docker:context": "prod"}
	})
	assert.ErrorContains(t, err, "pulumi config rm docker:context")
}

func TestAPasswordThatGrafanaWouldExpandIsRefused(t *testing.T) {
	config := monitoredConfig
	config.Monitoring.GrafanaImage = "grafana/grafana:12.2.0"
	withGrafana, err := stackconfig.New("test", config)
	require.NoError(t, err)
	withoutGrafana, err := stackconfig.New("test", topology.Config{})
	require.NoError(t, err)
	for password, refused := range map[string]bool{"pa$$word$x": false, "a${b}": true, "$__file{/x}": true} {
		args := ClusterArgs{Secrets: topology.Secrets{StatsPassword: password}}
		assert.Equal(t, refused, args.conflicts(withGrafana, time.Now()).Err() != nil, password)
		assert.Empty(t, args.conflicts(withoutGrafana, time.Now()), password)
	}
}
