package stackconfig

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// stackFileExample matches a YAML code block in Markdown that shows a stack's configuration file.
var stackFileExample = regexp.MustCompile("(?ms)^```yaml\n(config:\n.*?)^```")

// Readers must be able to copy the Pulumi.<stack>.yaml examples from the documentation unchanged.
func TestExamplesInTheDocumentationAreValid(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*.md")
	require.NoError(t, err)
	examples := 0
	for _, page := range pages {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		earlierHosts := ""
		for _, block := range stackFileExample.FindAllStringSubmatch(string(text), -1) {
			examples++
			raw := rawConfig(t, block[1])
			if raw["hosts"] != "" {
				earlierHosts = raw["hosts"]
			}
			if raw["virtualAddress"] != "" { // The example relies on the hosts of an earlier example on the page.
				raw["hosts"] = earlierHosts
			}
			_, err := Parse("docs", raw)
			assert.NoError(t, err, "%s:\n%s", page, block[1])
		}
	}
	assert.Greater(t, examples, 5, "stackFileExample matched too few examples")

	_, err = Parse("docs", rawConfig(t, "config:\n  warren:nodes: 1\n"))
	assert.Error(t, err, "an invalid example must be rejected")
}

// rawConfig converts a stack file to the form in which Pulumi passes it to the program.
func rawConfig(t *testing.T, text string) map[string]string {
	t.Helper()
	var file struct{ Config map[string]any }
	require.NoError(t, yaml.Unmarshal([]byte(text), &file))
	raw := map[string]string{}
	for key, value := range file.Config {
		name := strings.TrimPrefix(key, "warren:")
		switch value.(type) {
		case map[string]any, []any:
			encoded, err := json.Marshal(value)
			require.NoError(t, err)
			raw[name] = string(encoded)
		default:
			raw[name] = fmt.Sprint(value)
		}
	}
	return raw
}
