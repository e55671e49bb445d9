package component

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
)

// deployedEngine returns a fake engine that runs a cluster with the Erlang cookie COOKIE. Its containers
// and volumes have the owner label 0123, which identifies the Pulumi state that created them.
func deployedEngine() *enginetest.Fake {
	const cookie, owner = "COOKIE", "0123"
	docker := &enginetest.Fake{
		VolumeCount: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy"),
		VolumeLabels: map[string]string{},
	}
	fingerprint := topology.Secrets{ErlangCookie: cookie}.CookieFingerprint(enginetest.Stack)
	docker.VolumeLabels[topology.LabelOwner] = owner
	for _, c := range docker.Containers {
		c.Labels[topology.LabelCookie] = fingerprint
		c.Labels[topology.LabelOwner] = owner
	}
	return docker
}

// previousOutputs returns the outputs of the deployment that created the cluster on deployedEngine.
func previousOutputs() map[string]any {
	return map[string]any{
		"stack": enginetest.Stack, "owner": "0123", "selfTest": map[string]any{},
		"rabbitmqSeries": topology.NewestSeries.String(),
		"nodes": []any{
			map[string]any{"name": "rabbit1", "nodeName": "rabbit@rabbit1"},
			map[string]any{"name": "rabbit2", "nodeName": "rabbit@rabbit2"},
			map[string]any{"name": "rabbit3", "nodeName": "rabbit@rabbit3"},
		},
	}
}

// previousStashes returns the owner and the secrets of the cluster on deployedEngine, as the previous
// deployment stored them. A stash is a Pulumi resource that only stores a value in the state.
func previousStashes() map[string]any {
	return map[string]any{"owner": "0123", topology.ProtectResource: true, "secrets": map[string]any{
		"adminPassword": "admin's", "statsPassword": "stats'", "erlangCookie": "COOKIE",
	}}
}

// cookies returns the Erlang cookies of the declared nodes.
func cookies(r *pulumitest.Recorder) []any {
	var values []any
	for _, name := range []string{"rabbit1", "rabbit2", "rabbit3"} {
		for _, upload := range pulumitest.Array(r.OfType(pulumitest.Container)[name].Inputs["uploads"]) {
			if upload.ObjectValue()["file"].StringValue() == topology.CookiePath {
				values = append(values, pulumitest.Plain(upload.ObjectValue()["content"]))
			}
		}
	}
	return values
}

func TestSecretsAndOwnerComeFromTheState(t *testing.T) {
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	require.NoError(t, deployWith(t, r, deployedEngine(), nil))
	assert.Equal(t, []any{"COOKIE", "COOKIE", "COOKIE"}, cookies(r))
	assert.Equal(t, "0123", r.OfType(pulumitest.Container)["rabbit1"].Labels()[topology.LabelOwner])
	assert.True(t, r.OfType(pulumitest.Stash)["secrets"].Inputs["input"].IsSecret())
	for _, dependent := range []pulumitest.Resource{
		r.OfType(pulumitest.Network)["network"], r.OfType(pulumitest.Volume)["haproxy-config"],
	} {
		assert.Subset(t, dependent.DependsOn, []string{"owner", "secrets"}, "the stashes must be deleted last")
	}
}

// The secrets must not be derived from Pulumi's passphrase. Otherwise an attacker who guesses the
// passphrase could compute the Erlang cookie without access to the state.
func TestTheSecretsOfANewStackAreRandom(t *testing.T) {
	first, err := deploy(t, &enginetest.Fake{}, nil)
	require.NoError(t, err)
	second, err := deploy(t, &enginetest.Fake{}, nil)
	require.NoError(t, err)
	assert.NotEqual(t, cookies(first), cookies(second))
}

func TestChangingTheCookieIsRefused(t *testing.T) {
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	// The setting is also listed as encrypted.
	err := deployWith(t, r, deployedEngine(), map[string]string{"erlangCookie": "NEW"},
		"erlangCookie")
	require.ErrorContains(t, err, "cookie")
	assert.Empty(t, r.OfType(pulumitest.Container))
}

// Another clone of the repository has its own Pulumi state, even if it uses the same passphrase. It must
// not take over the cluster that is already on the engine.
func TestAnotherCloneIsRefused(t *testing.T) {
	r := &pulumitest.Recorder{}
	// The error says that the cluster belongs to another Pulumi state.
	require.ErrorContains(t, deployWith(t, r, deployedEngine(), nil), "another")
	assert.Empty(t, r.OfType(pulumitest.Container))
	assert.Empty(t, r.OfType(pulumitest.Volume))
}

// A Pulumi state without outputs has not completed any deployment. If the engine has containers and volumes
// without an owner label, that state must not assume that they are its own.
func TestANewStateDoesNotAdoptResourcesWithoutAnOwner(t *testing.T) {
	docker := &enginetest.Fake{VolumeCount: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy")}
	r := &pulumitest.Recorder{}
	require.ErrorContains(t, deployWith(t, r, docker, nil), "another")
	assert.Empty(t, r.OfType(pulumitest.Container))
}

// The state contains a deployed stack, but the engine has none of its resources. Either the deployment is
// running on the wrong machine, or the whole stack was deleted.
func TestADeployedStackThatIsMissingFromTheEngineIsRefused(t *testing.T) {
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	require.ErrorContains(t, deployWith(t, r, &enginetest.Fake{PulumiUsesOtherEngine: true}, nil),
		"none of its data was found")
	assert.Empty(t, r.OfType(pulumitest.Volume))
	assert.Empty(t, r.OfType(pulumitest.Container))
}

// A first deployment that was killed has stored its owner and secrets, but no outputs.
func TestAKilledFirstDeploymentIsResumed(t *testing.T) {
	docker := deployedEngine()
	docker.Containers = docker.Containers[:1]
	r := &pulumitest.Recorder{Stashes: previousStashes()}
	require.NoError(t, deployWith(t, r, docker, nil))
	assert.Equal(t, []any{"COOKIE", "COOKIE", "COOKIE"}, cookies(r))
}

// A refresh can remove any Docker resource from the state, so the protection must not rely on a chain of
// dependencies.
func TestTheProtectionDependsDirectlyOnTheDataAndTheIdentity(t *testing.T) {
	r, err := deploy(t, &enginetest.Fake{}, map[string]string{"tls": "required"})
	require.NoError(t, err)
	stashes := r.OfType(pulumitest.Stash)
	assert.Subset(t, stashes[topology.ProtectResource].DependsOn,
		[]string{"owner", "secrets", "ca", "network", "rabbit1", "rabbit1-data", "rabbit3-data", "haproxy"})
	for _, name := range []string{"owner", "secrets", "ca"} {
		assert.Equal(t, []string{"keep-identity-" + name}, stashes[name].BeforeCreate)
	}
}

// The hook that refuses a replacement only protects a volume if Pulumi has not deleted the volume by then.
func TestADataVolumeWithoutAContainerIsKept(t *testing.T) {
	docker := deployedEngine()
	docker.Containers = nil
	r := &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	require.NoError(t, deployWith(t, r, docker, nil))
	volumes := r.OfType(pulumitest.Volume)
	assert.True(t, volumes["rabbit1-data"].CreatesFirst)
	assert.False(t, volumes["haproxy-config"].CreatesFirst)

	docker = deployedEngine()
	docker.Containers = docker.Containers[:2]
	docker.VolumeCount = 2
	r = &pulumitest.Recorder{Outputs: previousOutputs(), Stashes: previousStashes()}
	require.NoError(t, deployWith(t, r, docker, nil))
	assert.False(t, r.OfType(pulumitest.Volume)["rabbit3-data"].CreatesFirst, "a lost volume is replaced")
}
