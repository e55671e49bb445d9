package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/component"
	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
)

const passphrase = "correct horse battery staple"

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
func outputsBefore(owner string) map[string]any {
	return map[string]any{
		"network": "warren-" + enginetest.Stack, "owner": owner,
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

// D7: the cookie does not follow a new passphrase.
func TestANewPassphraseChangesNothing(t *testing.T) {
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", "a new one")
	r := &pulumitest.Recorder{Outputs: outputsBefore("0123"), Kept: keeps()}
	require.NoError(t, deployWith(t, r, running(), nil))
	assert.Equal(t, []any{"COOKIE", "COOKIE", "COOKIE"}, cookies(r))
	assert.Equal(t, "0123", r.Of(pulumitest.Container)["rabbit1"].Labels()[topology.LabelOwner])
}

// Whoever guesses a passphrase must not get the cookie without the state.
func TestTheSecretsOfANewStackAreRandom(t *testing.T) {
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", passphrase)
	one, err := deploy(t, &enginetest.Fake{}, nil)
	require.NoError(t, err)
	other, err := deploy(t, &enginetest.Fake{}, nil)
	require.NoError(t, err)
	assert.NotEqual(t, cookies(one), cookies(other))
}

func TestAConfiguredCookieThatIsAnotherIsRefused(t *testing.T) {
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", passphrase)
	r := &pulumitest.Recorder{Outputs: outputsBefore("0123"), Kept: keeps()}
	err := deployWith(t, r, running(), map[string]string{keyOf("erlangCookie"): "NEW"},
		keyOf("erlangCookie"))
	require.ErrorIs(t, err, component.ErrReported)
	assert.Empty(t, r.Of(pulumitest.Container))
}

// D16: another clone has a state of its own, and perhaps the same passphrase.
func TestAnotherCloneIsRefused(t *testing.T) {
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", passphrase)
	r := &pulumitest.Recorder{}
	require.ErrorIs(t, deployWith(t, r, running(), nil), component.ErrReported)
	assert.Empty(t, r.Of(pulumitest.Container))
	assert.Empty(t, r.Of(pulumitest.Volume))
}

// A state without outputs has made nothing. What has no owner on record is an older clone's.
func TestAnOlderCloneIsRefused(t *testing.T) {
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", passphrase)
	docker := &enginetest.Fake{Volumes: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy")}
	r := &pulumitest.Recorder{}
	require.ErrorIs(t, deployWith(t, r, docker, nil), component.ErrReported)
	assert.Empty(t, r.Of(pulumitest.Container))
}

// The machine is another one, or everything was deleted.
func TestAStackOfWhichNothingIsFoundIsRefused(t *testing.T) {
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", passphrase)
	r := &pulumitest.Recorder{Outputs: outputsBefore("0123"), Kept: keeps()}
	require.ErrorIs(t, deployWith(t, r, &enginetest.Fake{Unused: true}, nil), component.ErrReported)
	assert.Empty(t, r.Of(pulumitest.Volume))
	assert.Empty(t, r.Of(pulumitest.Container))
}

// A deployment that was killed has kept an identity, and no outputs.
func TestAKilledFirstDeploymentIsResumed(t *testing.T) {
	t.Setenv("PULUMI_CONFIG_PASSPHRASE", "")
	docker := running()
	docker.Containers = docker.Containers[:1]
	r := &pulumitest.Recorder{Kept: keeps()}
	require.NoError(t, deployWith(t, r, docker, nil))
	assert.Equal(t, []any{"COOKIE", "COOKIE", "COOKIE"}, cookies(r))
}
