package deploy

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestHostsOfAStack(t *testing.T) {
	p := newProject(t, emptyState)
	p.write("Pulumi.dev.yaml", `config: {warren:hosts: [{name: h1, engine: "unix:///h1", address: 192.0.2.1}]}`)
	s, _ := p.open("dev")
	hosts, err := s.settings.hosts()
	require.NoError(t, err)
	assert.Equal(t, []topology.Host{{Name: "h1", Engine: "unix:///h1", Address: "192.0.2.1"}}, hosts)
}

// Pulumi prefixes each setting with the project's name, so this project uses "shop:" instead of "warren:".
func TestAProjectOfAnotherNameHasItsOwnNamespace(t *testing.T) {
	p := newProject(t, emptyState)
	p.write("Pulumi.yaml", "name: shop\nruntime: go\nmain: infra\n")
	p.write("Pulumi.dev.yaml", "config:\n  shop:image: of-the-shop\n")
	// A setting in Options.Config must take effect with or without that prefix.
	for _, config := range [][]string{nil, {"haproxyImage=given"}, {"shop:haproxyImage=given"}} {
		s, _ := p.openWith("dev", Options{Config: config})
		assert.Equal(t, "of-the-shop", s.settings.get("image"))
		assert.Equal(t, len(config) > 0, s.settings.get("haproxyImage") == "given")
	}
}

// The saved state has neither a CA nor the output tls, like that of Warren 0.1.0.
func TestARestoreDoesNotDecideOnPlaintext(t *testing.T) {
	saved, err := parseState([]byte(`{"deployment": {"resources": [{"type": "pulumi:pulumi:Stack",
		"outputs": {"nodes": [{"name": "rabbit1", "nodeName": "rabbit@rabbit1"}]}}]}}`))
	require.NoError(t, err)
	s := settings{values: map[string]string{}}
	require.NoError(t, s.checkTLSDefault(saved))
	s.values["warren:hosts"] = `[{"name": "h1", "engine": "ssh://192.0.2.1", "address": "192.0.2.1"}]`
	require.ErrorContains(t, s.checkTLSDefault(saved), `warren:tls: "off"`)
	s.values["warren:tls"] = "off"
	require.NoError(t, s.checkTLSDefault(saved))
}

func TestDefinitionsFilesComeFromTheStackFile(t *testing.T) {
	dir := newEmptyDir(t)
	createStack(t, dir, "prod", Choices{})
	files, isSet := DefinitionsFiles(dir, "prod")
	assert.True(t, isSet)
	assert.Equal(t, []string{"app.yaml"}, files)
	_, isSet = DefinitionsFiles(dir, "other")
	assert.False(t, isSet)
}
