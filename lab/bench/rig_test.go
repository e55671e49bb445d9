package bench

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"warren/verify/history"
)

// A full queue may take longer to empty than the patience: it ends only when nothing arrives.
func TestDrainGoesOnWhileMessagesArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 10 * time.Second
		recorder := history.NewRecorder("drain", "path")
		for _, id := range []string{"a", "b", "c", "lost"} {
			recorder.Attempt("producer", "path", id).Done(history.Confirmed, nil)
		}
		go func() {
			for _, id := range []string{"a", "b", "c"} {
				time.Sleep(patience - time.Second)
				recorder.Received(history.Delivery{ID: id, Consumer: "consumer", Path: "path"})
			}
		}()
		began := time.Now()
		missing, err := (&runningClients{recorder: recorder}).Drain(t.Context(), patience)
		assert.NoError(t, err)
		assert.Equal(t, 1, missing)
		assert.InDelta(t, (3*(patience-time.Second) + patience).Seconds(), time.Since(began).Seconds(), 0.3)
	})
}
