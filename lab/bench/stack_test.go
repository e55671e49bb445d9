package bench

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/certificate"
)

// A deployment without the stack's image would be an upgrade, and one without the last roll's setting a roll.
func TestEveryDeploymentHasTheSettingsOfTheStack(t *testing.T) {
	const image = "warren:image=warren/rabbitmq:3.10"
	s := scratchStack{settings: []string{image}}
	assert.Equal(t, []string{image}, s.config())
	s.rolls = 2
	assert.Equal(t, []string{image, "warren:heartbeatSeconds=32"}, s.config())
}

func TestARunningScratchStackIsUsedAgain(t *testing.T) {
	b := &Bench{scratch: &scratchStack{settings: []string{largeNodes}, rolls: 1}}
	s, err := b.scratchWith(t.Context(), largeNodes)
	require.NoError(t, err)
	assert.Same(t, b.scratch, s)
}

func TestAProtectedStackIsLeftAlone(t *testing.T) {
	b := &Bench{Outputs: func(context.Context) (topology.Outputs, error) {
		return topology.Outputs{ManagementURL: "http://127.0.0.1:1", Protected: true}, nil
	}}
	_, err := b.underTest(t.Context())
	require.ErrorContains(t, err, "warren:protect: false")
	assert.Nil(t, b.target)
}

// What the control can't be like is said at once, and not compared with something else.
func TestSomeStacksHaveNoControl(t *testing.T) {
	authority, err := certificate.NewAuthority("dev", time.Now())
	require.NoError(t, err)
	for says, outputs := range map[string]topology.Outputs{
		"warren:tls":   {CACertificate: authority.Chain},
		"warren:hosts": {Hosts: []topology.Host{{Name: "h1", Engine: "unix:///nosuch.sock"}}},
	} {
		outputs.ManagementURL, outputs.Nodes = "http://127.0.0.1:1", make([]topology.NodeOutput, 3)
		c, err := cluster.Open(outputs)
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, c.Close()) })
		_, err = settingsLike(t.Context(), c)
		require.ErrorAs(t, err, new(skipError))
		assert.ErrorContains(t, err, says)
	}
}
