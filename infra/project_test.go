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

// The defaults that Pulumi.yaml declares must equal the defaults that Warren uses without that file.
func TestPulumiYAMLDeclaresTheSettings(t *testing.T) {
	project, err := workspace.LoadProject("../Pulumi.yaml")
	require.NoError(t, err)
	defaults := map[string]string{}
	for name, declared := range project.Config {
		assert.NotEmpty(t, declared.Description, name)
		defaults[name] = encodeSetting(t, declared.Default)
	}

	explicit, err := stackconfig.Parse("dev", defaults)
	require.NoError(t, err)
	implicit, err := stackconfig.Parse("dev", nil)
	require.NoError(t, err)
	assert.Equal(t, formatCluster(implicit), formatCluster(explicit))
	assert.Equal(t, stackconfig.Warnings(implicit), stackconfig.Warnings(explicit))
}

// formatCluster formats a cluster for comparison. An empty list and a nil list have the same format.
func formatCluster(c *topology.Cluster) string {
	plain := *c
	// The pointer Protect would print as an address. The field Protected contains the same value.
	plain.Protect = nil
	return fmt.Sprintf("%+v", plain)
}

// encodeSetting encodes a value the way Pulumi passes it to a program. Strings are unchanged, and other
// values are JSON.
func encodeSetting(t *testing.T, value any) string {
	t.Helper()
	require.NotNil(t, value, "Pulumi would require every stack to set a setting that has no default")
	if text, ok := value.(string); ok {
		return text
	}
	text, err := json.Marshal(value)
	require.NoError(t, err)
	return string(text)
}
