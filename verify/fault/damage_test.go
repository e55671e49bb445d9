package fault

import (
	"encoding/base64"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

func TestDamageThatWouldDropMessagesIsNotInjected(t *testing.T) {
	const result = `{"result": {"losses": [{"name": "invoices", "messages": 1}]}}`
	answer := base64.StdEncoding.EncodeToString([]byte(result))
	engine := &enginetest.Fake{Run: func(command []string) (string, int) {
		assert.Contains(t, command, "eval")
		return "warren-answer:" + answer + "\n", 0
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	for _, change := range []nodeChange{vhostCrashed, raftSystemStopped, vmFrozen} {
		injection, err := change.inject(t.Context(), c, nodeVictims("", c.Nodes()[0]))
		require.ErrorContains(t, err, "invoices")
		assert.Nil(t, injection)
	}
}
