package definitions

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// A file with too many values must be rejected. Otherwise its remaining definitions would be dropped
// silently.
func TestTooManyValuesAreReportedOnce(t *testing.T) {
	var document yaml.Node
	require.NoError(t, yaml.Unmarshal([]byte("[a, b, c, d]"), &document))

	// Start just below the limit, instead of reading ten million values.
	reader := yamlReader{parser: &parser{}, file: "app.yaml", valueCount: new(maxValues - 2)}
	reader.readValue(document.Content[0], 0)

	require.Len(t, reader.problems, 1)
	assert.Contains(t, reader.problems[0].Description, "too many values")
}
