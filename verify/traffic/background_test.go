package traffic

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// The operation does not run unless traffic is flowing, because its effect on messages could not be
// observed.
func TestOperationDoesNotRunWithoutTraffic(t *testing.T) {
	around := Background{
		Config: Config{
			Queue: "q", Paths: []Path{{Name: "nowhere", Endpoints: []string{"amqp://127.0.0.1:1/"}}}, Rate: 1,
		},
		Timeout: 50 * time.Millisecond,
	}
	_, _, err := around.Do(t.Context(), func() error {
		t.Error("the operation ran without traffic")
		return nil
	})
	assert.ErrorContains(t, err, `traffic does not flow over ["nowhere"]`)
}
