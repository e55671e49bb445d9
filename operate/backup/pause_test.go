package backup

import (
	"net"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
)

func TestABackupGivesUpOnANodeThatDoesNotStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pause, agent := net.Pipe()
		defer agent.Close()

		assert.ErrorContains(t, awaitPause(t.Context(), pause, "rabbit1"), "rabbit1 did not stop within")
	})
}
