package component

import (
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

func TestTwoClustersInOneProgram(t *testing.T) {
	r := run(t, func(ctx *pulumi.Context) error {
		for _, name := range []string{"orders", "payments"} {
			if _, err := NewCluster(ctx, name,
				&ClusterArgs{Engine: (&enginetest.Fake{}).Group(), Agents: testAgents}); err != nil {
				return err
			}
		}
		return nil
	})
	assert.ElementsMatch(t, []string{"orders-network", "payments-network"}, names(r.Of(pulumitest.Network)))
	containers := r.Of(pulumitest.Container)
	assert.Len(t, containers, 2*10)
	assert.Equal(t, "warren-warren-test-orders-rabbit1",
		containers["orders-rabbit1"].Inputs["name"].StringValue())
	assert.Equal(t, []string{"make-way-for-payments-rabbit1"}, containers["payments-rabbit1"].BeforeCreate)
}

// TestClustersKeepTheirNames: another name would make new volumes, and delete the old ones with all messages.
func TestClustersKeepTheirNames(t *testing.T) {
	deploy := func(name string) error {
		docker := &enginetest.Fake{Volumes: 3, VolumeLabels: map[string]string{topology.LabelOwner: "this state"}}
		cluster, err := stackconfig.New(name, topology.Config{})
		require.NoError(t, err)
		return pulumi.RunErr(func(ctx *pulumi.Context) error {
			_, err := NewCluster(ctx, "orders",
				&ClusterArgs{Topology: cluster, Engine: docker.Group(), Agents: testAgents})
			return err
		}, pulumitest.WithRecorder(&pulumitest.Recorder{Kept: map[string]any{"orders-owner": "this state"}}))
	}
	require.NoError(t, deploy(enginetest.Stack))
	assert.ErrorContains(t, deploy("renamed"), "this cluster was deployed under the name test")
}

// A program that exports nothing looks as if it had deployed nothing. Pulumi makes a container again only if
// it has another generation.
func TestAMissingContainerIsMadeAgainWithoutOutputs(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{})
	require.NoError(t, err)
	docker := serving()
	docker.Containers = docker.Containers[:2]
	containers := run(t, func(ctx *pulumi.Context) error {
		_, err := NewCluster(ctx, "orders",
			&ClusterArgs{Topology: cluster, Engine: docker.Group(), Agents: testAgents})
		return err
	}).Of(pulumitest.Container)
	assert.Equal(t, "1", containers["orders-rabbit2"].Labels()[topology.LabelGeneration])
	assert.NotEqual(t, "1", containers["orders-rabbit3"].Labels()[topology.LabelGeneration])
}

func TestClusterArgsMayBeLeftOut(t *testing.T) {
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", "correct horse battery staple")
	t.Setenv("DOCKER_HOST", "unix:///no/such/engine")
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := NewCluster(ctx, "orders", nil)
		return err
	}, pulumitest.WithRecorder(&pulumitest.Recorder{}))
	require.ErrorContains(t, err, "list the containers of stack warren-test-orders")
	assert.ErrorContains(t, err, "unix:///no/such/engine", "the engine of the environment is asked")
}

// Pulumi's Docker provider may use another engine than the one that was looked at: one of the options or of
// the parent, for example. All volumes would be replaced there. What another cluster has left on the engine
// that was looked at changes nothing.
func TestNothingIsDeclaredOnAnEngineThatWasNotLookedAt(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{})
	require.NoError(t, err)
	deploy := func(docker *enginetest.Fake) error {
		r := &pulumitest.Recorder{Outputs: map[string]any{"amqpUrl": "amqp://shop"}}
		err := pulumi.RunErr(func(ctx *pulumi.Context) error {
			_, err := NewCluster(ctx, "orders",
				&ClusterArgs{Topology: cluster, Engine: docker.Group(), Agents: testAgents})
			return err
		}, pulumitest.WithRecorder(r))
		assert.Empty(t, r.Of(pulumitest.Volume))
		assert.Empty(t, r.Of(pulumitest.Container))
		network := r.Of(pulumitest.Network)["orders-network"]
		assert.Equal(t, []string{"labels"}, network.IgnoreChanges, "the network itself is not replaced")
		return err
	}
	err = deploy(&enginetest.Fake{Unused: true})
	require.ErrorContains(t, err, "set Engine of ClusterArgs to that")
	require.ErrorContains(t, err, "run `WARREN_LOST=1 pulumi up`")
	leftovers := map[string]string{topology.LabelOwner: "4567"}
	assert.ErrorContains(t, deploy(&enginetest.Fake{Unused: true, Volumes: 3, VolumeLabels: leftovers}),
		"set Engine of ClusterArgs to that")
}

func TestAContextOfTheStackIsRefused(t *testing.T) {
	t.Setenv("DOCKER_HOST", "unix:///no/such/engine")
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := NewCluster(ctx, "orders", nil)
		return err
	}, pulumitest.WithRecorder(&pulumitest.Recorder{}), func(info *pulumi.RunInfo) {
		info.Config = map[string]string{"docker:context": "prod"}
	})
	assert.ErrorContains(t, err, "pulumi config rm docker:context")
}

func TestCertificatesAreRequired(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{TLS: "required", TLSInterNode: true})
	require.NoError(t, err)
	own := OwnTLS(cluster, certificate.Own{Authority: "authority"})
	declare := func(tls *TLSArgs) error {
		return pulumi.RunErr(func(ctx *pulumi.Context) error {
			_, err := NewCluster(ctx, "orders",
				&ClusterArgs{Topology: cluster, TLS: tls, Engine: (&enginetest.Fake{}).Group(), Agents: testAgents})
			return err
		}, pulumitest.WithRecorder(&pulumitest.Recorder{}))
	}
	assert.ErrorContains(t, declare(&TLSArgs{}),
		"TLSArgs needs Authority, and Certificates of haproxy, rabbit1, rabbit2, rabbit3")
	assert.ErrorContains(t, declare(own),
		"TLSArgs needs InterNodeAuthority, and InterNode of reconcile, rabbit1, rabbit2, rabbit3")
}

// A secret may be the output of another resource, so that it is known only during the deployment.
func TestSecretsMayBeOutputs(t *testing.T) {
	deploy := func(cookie string) (urls []string, err error) {
		t.Setenv("PULUMI_CONFIG_PASSPHRASE", "correct horse battery staple")
		err = pulumi.RunErr(func(ctx *pulumi.Context) error {
			c, err := NewCluster(ctx, "orders", &ClusterArgs{Engine: (&enginetest.Fake{}).Group(), Agents: testAgents,
				Secrets: &SecretsArgs{
					AdminPassword: pulumi.String("s3cret").ToStringOutput(),
					ErlangCookie:  pulumi.String(cookie).ToStringOutput(),
				}})
			if err != nil {
				return err
			}
			pulumi.All(c.AMQPURL, c.AMQPURLs, c.InternalAMQPURL, c.ManagementURL).ApplyT(func(values []any) error {
				urls = append(values[1].([]string), values[0].(string), values[2].(string), values[3].(string))
				return nil
			})
			for _, url := range []pulumi.Output{c.AMQPURL, c.AMQPURLs, c.InternalAMQPURL} {
				assert.True(t, pulumi.IsSecret(url))
			}
			assert.False(t, pulumi.IsSecret(c.ManagementURL))
			return nil
		}, pulumitest.WithRecorder(&pulumitest.Recorder{}))
		return urls, err
	}
	urls, err := deploy("cookie")
	require.NoError(t, err)
	assert.Equal(t, []string{
		"amqp://admin:s3cret@127.0.0.1:5672/%2F", "amqp://admin:s3cret@127.0.0.1:5673/%2F",
		"amqp://admin:s3cret@127.0.0.1:5674/%2F", "amqp://admin:s3cret@127.0.0.1:5671/%2F",
		"amqp://admin:s3cret@" + topology.LoadBalancerHost + ":5672/%2F", "http://127.0.0.1:15671",
	}, urls)

	_, err = deploy("a cookie; with blanks")
	assert.ErrorContains(t, err, "warren:erlangCookie contains a character")
}
