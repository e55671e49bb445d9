package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestANodeDoesNotBootWithAnUnreadableRecord(t *testing.T) {
	for _, file := range []func(nodeData) string{nodeData.identityFile, nodeData.rosterFile} {
		for text, cause := range map[string]string{
			"":               "unexpected end of JSON input",
			`{"own": 1, "kn`: "unexpected end of JSON input",
			`{"format": 2}`:  "install a newer release",
		} {
			data := emptyVolume(t)
			a := &Agent{data: data, roster: newRoster(data.rosterFile(), data.node)}
			require.NoError(t, a.loadRecords(), "a new volume has no records")
			require.NoError(t, os.WriteFile(file(data), []byte(text), 0o600))

			err := a.Run(t.Context(), nil)

			assert.ErrorContains(t, err, filepath.Base(file(data)))
			assert.ErrorContains(t, err, cause)
		}
	}
}
