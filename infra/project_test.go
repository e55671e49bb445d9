package main

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/common/workspace"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

// TestPulumiYAMLDeclaresTheSettings with the defaults that they have without it.
func TestPulumiYAMLDeclaresTheSettings(t *testing.T) {
	project, err := workspace.LoadProject("../Pulumi.yaml")
	require.NoError(t, err)
	defaults := map[string]string{}
	for name, declared := range project.Config {
		assert.NotEmpty(t, declared.Description, name)
		defaults[name] = asConfigured(t, declared.Default)
	}

	stated, err := stackconfig.Parse("dev", defaults)
	require.NoError(t, err)
	unstated, err := stackconfig.Parse("dev", nil)
	require.NoError(t, err)
	assert.Equal(t, printed(unstated), printed(stated))
	assert.Equal(t, stackconfig.Warnings(unstated), stackconfig.Warnings(stated))
}

// printed is a cluster as text, in which an empty list is like none.
func printed(c *topology.Cluster) string {
	plain := *c
	plain.Protect = nil // a pointer; Protected has its value
	return fmt.Sprintf("%+v", plain)
}

// asConfigured is a value as Pulumi hands it to a program: text, or JSON.
func asConfigured(t *testing.T, value any) string {
	t.Helper()
	require.NotNil(t, value, "a setting without a default is demanded of every stack")
	if text, ok := value.(string); ok {
		return text
	}
	text, err := json.Marshal(value)
	require.NoError(t, err)
	return string(text)
}
