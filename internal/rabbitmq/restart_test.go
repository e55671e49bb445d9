package rabbitmq

import (
	"context"
	"encoding/base64"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestARestartOnlyFailsForLackOfResources(t *testing.T) {
	restart := func(reason string) error {
		return restartStopped(t.Context(), func(context.Context, string) (string, error) {
			answer := `{"result":[{"error":"` + reason + `"}]}`
			return "warren-answer:" + base64.StdEncoding.EncodeToString([]byte(answer)), nil
		})
	}
	assert.NoError(t, restart("{error,invalid_checksum}"))
	assert.ErrorContains(t, restart("{badmatch,{error,emfile}}"), "emfile")
}
