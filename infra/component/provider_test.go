package component

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
)

// fullConfig returns settings that produce a container of every role.
func fullConfig() topology.Config {
	config := topology.Config{
		Hosts: threeHosts(), VirtualAddress: "192.0.2.99", TLS: topology.TLSOptional,
		Monitoring: monitoredConfig.Monitoring,
	}
	config.Monitoring.GrafanaImage = "grafana/grafana:12.2.0"
	return config
}

// Warren itself stops containers and waits for them, because of limitations of Pulumi's official Docker
// provider. That provider fails when it stops a container that no longer exists, waits for at most 20
// minutes, and mistakes the engine's defaults for changes.
func TestTheProviderOnlyCreatesAndRemoves(t *testing.T) {
	roles := map[string]bool{}
	for name, c := range declare(t, &enginetest.Fake{}, fullConfig()).OfType(pulumitest.Container) {
		roles[c.Labels()[topology.LabelRole]] = true
		// The provider never tries to stop a container that it has attached to.
		assert.True(t, c.Inputs["attach"].BoolValue(), name)
		assert.False(t, c.Inputs["start"].BoolValue() || c.Inputs.HasValue("wait"), name)
		// This hook removes the old container before the new one is created.
		assert.Contains(t, c.BeforeCreate, "make-way-for-"+name)
		assert.Subset(t, c.IgnoreChanges, []string{"logOpts", "ulimits", "dns", "runtime", "shmSize", "ports"},
			name)
	}
	// Make sure that the loop has covered a container of each of the ten roles.
	assert.Len(t, roles, 10)
}

// Some log drivers accept a token as an option, such as splunk-token.
func TestLogOptionsAreSecret(t *testing.T) {
	config := fullConfig()
	config.LogDriver, config.LogOptions = "splunk", map[string]string{"splunk-token": "s3cret"}
	for name, c := range declare(t, &enginetest.Fake{}, config).OfType(pulumitest.Container) {
		options := c.Inputs["logOpts"]
		assert.Equal(t, map[string]any{"splunk-token": "s3cret"}, pulumitest.Plain(options), name)
		assert.Truef(t, options.IsSecret(), "the log options of %s", name)
	}
}
