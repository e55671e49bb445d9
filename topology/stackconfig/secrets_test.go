package stackconfig

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestSecretsAreValidated(t *testing.T) {
	require.NoError(t, ValidateSecrets(sampleSecrets))

	// Each of the three secrets is invalid: the administrator's password contains a newline, StatsPassword is
	// not set, and the cookie is one byte longer than maxCookieLength.
	err := ValidateSecrets(topology.Secrets{AdminPassword: "two\nlines", ErlangCookie: strings.Repeat("x", 256)})
	var problems topology.Problems
	require.ErrorAs(t, err, &problems)
	assert.Len(t, problems, 3)
	assert.NotContains(t, err.Error(), "two", "the error must not reveal the secret")
	assert.ErrorContains(t, err, "warren:adminPassword contains a control character")
	assert.ErrorContains(t, err, "warren:statsPassword is empty")
	assert.ErrorContains(t, err, "warren:erlangCookie is 256 bytes long")

	cookieWithSpace := topology.Secrets{AdminPassword: "a", StatsPassword: "b", ErlangCookie: "c d"}
	assert.ErrorContains(t, ValidateSecrets(cookieWithSpace), "warren:erlangCookie")
}

// In these cases, "hunter2" stands for a secret, which no error may repeat.
func TestReceivers(t *testing.T) {
	for name, tc := range map[string]struct {
		text string
		want []string // Parts of the expected error, or nil if the text is valid.
	}{
		"one receiver": {text: "receivers: [{name: ops, webhook_configs: [{url: 'https://x.example/hunter2'}]}]"},
		"JSON, as Pulumi stores a map": {
			text: `{"receivers":[{"name":"ops"},{"name":"night"}],"route":{"receiver":"ops","routes":` +
				`[{"receiver":"night","matchers":["severity=\"critical\""]}]}}`,
		},
		"plain string": {"hunter2",
			[]string{"warren:alertReceivers cannot be parsed", "define receivers and a route"}},
		"empty":        {"", []string{"has no receivers"}},
		"wrong type":   {"receivers:\n  - name: ops\nroute: hunter2", []string{"cannot be parsed (line 3)"}},
		"invalid YAML": {"receivers: [hunter2", []string{"cannot be parsed"}},
		"all problems are reported at once": {
			"templates: ['*.tmpl']\nreceiver: []\nreceivers: [{name: ops}, {name: ops}, {}]\n" +
				"route: {receiver: opps, routes: [{receiver: nobody}]}",
			[]string{
				`contains "templates", which is not an allowed section`, `"receiver"`, `did you mean "receivers"`,
				`two receivers called "ops"`, "no name for receiver number 3", `a route to "opps"`,
				`did you mean "ops"`, `a route to "nobody"`,
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			err := ValidateReceivers(tc.text)
			if tc.want == nil {
				require.NoError(t, err)
				return
			}
			for _, text := range tc.want {
				require.ErrorContains(t, err, text)
			}
			assert.NotContains(t, err.Error(), "hunter2", "the URL of a receiver is often a secret")
		})
	}
}
