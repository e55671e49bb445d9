package traffic

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// Background.Do must not run the operation that it is given unless traffic is flowing. Without traffic, the
// operation's effect on messages could not be observed. Here no traffic can flow, because nothing listens
// on port 1.
func TestOperationDoesNotRunWithoutTraffic(t *testing.T) {
	background := Background{
		Config: Config{
			Queue: "q", Paths: []Path{{Name: "nowhere", Endpoints: []string{"amqp://127.0.0.1:1/"}}}, Rate: 1,
		},
		Timeout: 50 * time.Millisecond,
	}
	_, _, err := background.Do(t.Context(), func() error {
		t.Error("the operation ran without traffic")
		return nil
	})
	assert.ErrorContains(t, err, `traffic does not flow over ["nowhere"]`)
}
