package doctor

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestWhichPublishersGetNoConfirms(t *testing.T) {
	const publishes = `"message_stats":{"publish_details":{"rate":20}`
	for listed, want := range map[string]Publishers{
		`{"confirm":true,` + publishes + `,"confirm_details":{"rate":19}}}`: {1, 0},
		`{"confirm":true,` + publishes + `}}`:                               {1, 1}, // its queue rejects
		`{"confirm":true,"messages_unconfirmed":1,"idle_since":"10:00"}`:    {1, 1}, // it waits
		`{"confirm":true,"messages_unconfirmed":50}`:                        {},     // it has just begun
		`{"confirm":true,"idle_since":"10:00"}`:                             {},
		`{"confirm":true,"message_stats":{"publish_details":{"rate":0.2}}}`: {},
		`{"confirm":false,` + publishes + `}}`:                              {},
	} {
		var c channel
		require.NoError(t, json.Unmarshal([]byte(listed), &c))
		assert.Equal(t, want, countPublishers([]channel{c}), listed)
	}
}
