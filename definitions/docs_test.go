package definitions_test

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// Readers must be able to copy the manual's examples, without getting an error or a warning.
func TestExamplesInTheDocumentationAreValid(t *testing.T) {
	page, err := os.ReadFile("../docs/application.md")
	require.NoError(t, err)
	blocks := regexp.MustCompile("(?ms)^```yaml\n(.*?)^```").FindAllSubmatch(page, -1)
	require.NotEmpty(t, blocks)
	target := targetOfSeries(4, 3)
	// The examples rely on this queue from `warren init`.
	initial := definitions.Source{Name: "app.yaml", Text: []byte("queues: [{name: dead-letters, type: quorum}]")}
	for _, block := range blocks {
		app, err := definitions.Parse(target, initial, definitions.Source{Name: "application.md", Text: block[1]})
		require.NoError(t, err)
		assert.Empty(t, app.Warnings(target.Series, app.Items))
	}
}
