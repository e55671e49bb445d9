package component

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
)

// running is an engine with a cluster that was made with the cookie COOKIE, by the owner 0123.
func running() *enginetest.Fake {
	const cookie, owner = "COOKIE", "0123"
	docker := &enginetest.Fake{
		Volumes: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy"),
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

// outputsBefore returns those of a deployment.
func outputsBefore() map[string]any {
	return map[string]any{
		"stack": enginetest.Stack, "owner": "0123", "rabbitmqSeries": "4.3", "selfTest": map[string]any{},
		"nodes": []any{
			map[string]any{"name": "rabbit1", "nodeName": "rabbit@rabbit1"},
			map[string]any{"name": "rabbit2", "nodeName": "rabbit@rabbit2"},
			map[string]any{"name": "rabbit3", "nodeName": "rabbit@rabbit3"},
		},
	}
}

// keeps is what a state keeps.
func keeps() map[string]any {
	return map[string]any{"owner": "0123", "secrets": map[string]any{
		"adminPassword": "admin's", "statsPassword": "stats'", "erlangCookie": "COOKIE",
	}}
}

// cookies are the Erlang cookies of the nodes that were declared.
func cookies(r *pulumitest.Recorder) []any {
	var found []any
	for _, name := range []string{"rabbit1", "rabbit2", "rabbit3"} {
		for _, upload := range pulumitest.Array(r.Of(pulumitest.Container)[name].Inputs["uploads"]) {
			if upload.ObjectValue()["file"].StringValue() == topology.CookiePath {
				found = append(found, pulumitest.Plain(upload.ObjectValue()["content"]))
			}
		}
	}
	return found
}

func TestSecretsAndOwnerAreThoseOfTheState(t *testing.T) {
	r := &pulumitest.Recorder{Outputs: outputsBefore(), Kept: keeps()}
	require.NoError(t, deployWith(t, r, running(), nil))
	assert.Equal(t, []any{"COOKIE", "COOKIE", "COOKIE"}, cookies(r))
	assert.Equal(t, "0123", r.Of(pulumitest.Container)["rabbit1"].Labels()[topology.LabelOwner])
	assert.True(t, r.Of(pulumitest.Stash)["secrets"].Inputs["input"].IsSecret())
	for _, first := range []pulumitest.Resource{
		r.Of(pulumitest.Network)["network"], r.Of(pulumitest.Volume)["haproxy-config"],
	} {
		assert.Subset(t, first.DependsOn, []string{"owner", "secrets"}, "they are deleted last")
	}
}

// Whoever guesses a passphrase must not get the cookie without the state.
func TestTheSecretsOfANewStackAreRandom(t *testing.T) {
	one, err := deploy(t, &enginetest.Fake{}, nil)
	require.NoError(t, err)
	other, err := deploy(t, &enginetest.Fake{}, nil)
	require.NoError(t, err)
	assert.NotEqual(t, cookies(one), cookies(other))
}

func TestAConfiguredCookieThatIsAnotherIsRefused(t *testing.T) {
	r := &pulumitest.Recorder{Outputs: outputsBefore(), Kept: keeps()}
	err := deployWith(t, r, running(), map[string]string{"erlangCookie": "NEW"},
		"erlangCookie")
	require.ErrorContains(t, err, "cookie")
	assert.Empty(t, r.Of(pulumitest.Container))
}

// D16: another clone has a state of its own, and perhaps the same passphrase.
func TestAnotherCloneIsRefused(t *testing.T) {
	r := &pulumitest.Recorder{}
	require.ErrorContains(t, deployWith(t, r, running(), nil), "another")
	assert.Empty(t, r.Of(pulumitest.Container))
	assert.Empty(t, r.Of(pulumitest.Volume))
}

// A state without outputs has made nothing. What has no owner on record is an older clone's.
func TestAnOlderCloneIsRefused(t *testing.T) {
	docker := &enginetest.Fake{Volumes: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy")}
	r := &pulumitest.Recorder{}
	require.ErrorContains(t, deployWith(t, r, docker, nil), "another")
	assert.Empty(t, r.Of(pulumitest.Container))
}

// The machine is another one, or everything was deleted.
func TestAStackOfWhichNothingIsFoundIsRefused(t *testing.T) {
	r := &pulumitest.Recorder{Outputs: outputsBefore(), Kept: keeps()}
	require.ErrorContains(t, deployWith(t, r, &enginetest.Fake{Unused: true}, nil), "nothing of stack test")
	assert.Empty(t, r.Of(pulumitest.Volume))
	assert.Empty(t, r.Of(pulumitest.Container))
}

// A deployment that was killed has kept an identity, and no outputs.
func TestAKilledFirstDeploymentIsResumed(t *testing.T) {
	docker := running()
	docker.Containers = docker.Containers[:1]
	r := &pulumitest.Recorder{Kept: keeps()}
	require.NoError(t, deployWith(t, r, docker, nil))
	assert.Equal(t, []any{"COOKIE", "COOKIE", "COOKIE"}, cookies(r))
}
