package maintenance

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/progress"
	"warren/test/enginetest"
	"warren/topology"
)

func TestAStopThatEndsInAKillIsReported(t *testing.T) {
	killed := enginetest.State{Exited: true, ExitCode: 137}
	for name, test := range map[string]struct {
		before, after enginetest.State
		isReported    bool
	}{
		"killed":         {after: killed, isReported: true},
		"shut down":      {after: enginetest.State{Exited: true}},
		"still booting":  {after: enginetest.State{Exited: true, ExitCode: 1}},
		"killed earlier": {before: killed, after: killed},
	} {
		t.Run(name, func(t *testing.T) {
			docker := &enginetest.Fake{States: []enginetest.State{test.before, test.after}}
			docker.Start(t)
			var output strings.Builder
			m := Maintenance{Cluster: enginetest.Open(t, topology.Config{}), Progress: progress.To(&output)}

			require.NoError(t, m.stopContainer(t.Context(), m.Cluster.Nodes()[0]))

			assert.Equal(t, test.isReported, strings.Contains(output.String(), "rabbit1 was killed"))
		})
	}
}
