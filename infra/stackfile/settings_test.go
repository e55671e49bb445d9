package stackfile

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/fakeproject"
	"warren/topology"
)

func TestHostsOfAStack(t *testing.T) {
	p := fakeproject.New(t, "")
	p.Write("Pulumi.dev.yaml", `config: {warren:hosts: [{name: h1, engine: "unix:///h1", address: 192.0.2.1}]}`)
	s, err := Read(p.Dir, "dev", nil)
	require.NoError(t, err)
	hosts, err := s.Hosts()
	require.NoError(t, err)
	assert.Equal(t, []topology.Host{{Name: "h1", Engine: "unix:///h1", Address: "192.0.2.1"}}, hosts)
}

// Pulumi prefixes each setting with the project's name, so this project uses "shop:" instead of "warren:".
func TestAProjectOfAnotherNameHasItsOwnNamespace(t *testing.T) {
	p := fakeproject.New(t, "")
	p.Write("Pulumi.yaml", "name: shop\nruntime: go\nmain: infra\n")
	p.Write("Pulumi.dev.yaml", "config:\n  shop:image: of-the-shop\n")
	// An override must take effect with or without that prefix.
	for _, config := range [][]string{nil, {"haproxyImage=given"}, {"shop:haproxyImage=given"}} {
		s, err := Read(p.Dir, "dev", config)
		require.NoError(t, err)
		assert.Equal(t, "of-the-shop", s.Get("image"))
		assert.Equal(t, len(config) > 0, s.Get("haproxyImage") == "given")
	}
}
