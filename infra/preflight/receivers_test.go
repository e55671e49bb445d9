package preflight

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestTheRejectionReasonRevealsNoSecret(t *testing.T) {
	const receivers = "receivers: [{name: ops, webhook_configs: [{url: 'hunter2://x/\"y'}]}]"
	// Each key is the output of Alertmanager's amtool for an invalid configuration. Each value is the reason
	// to show, which must not contain the secret webhook URL in the constant above. "ulr" is a deliberate
	// misspelling of "url".
	for output, want := range map[string]string{
		"Checking '/alertmanager.yml'  FAILED: yaml: unmarshal errors:\n" +
			"  line 12: field ulr not found in type config.plain\n" +
			"  line 14: field ulr not found in type config.plain\n" +
			"\namtool: error: failed to validate 1 file(s)": "field ulr not found in type config.plain",
		"FAILED: bad URL \"hunter2://x/\\\"y\"\namtool: error: x": "bad URL (hidden)",
		"missing to address in email config of ops":               "missing to address in email config of ops",
	} {
		assert.Equal(t, want, rejectionReason(output, receivers))
	}
}
