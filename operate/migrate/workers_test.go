package migrate

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestOnlyAShovelThatStaysWithoutAWorkerIsOverdue(t *testing.T) {
	stuck := shovelName{VHost: "/", Name: "stuck"}
	reconnecting := shovelName{VHost: "/", Name: "reconnecting"}
	start := time.Now()
	var record missingWorkers
	observe := func(elapsed time.Duration, missing ...shovelName) (overdue []shovelName) {
		record, overdue = record.update(missing, start.Add(elapsed))
		return overdue
	}

	assert.Empty(t, observe(0, stuck, reconnecting))
	assert.Empty(t, observe(missingWorkerTimeout/2, stuck))
	assert.Equal(t, []shovelName{stuck}, observe(missingWorkerTimeout, stuck, reconnecting))
	assert.Empty(t, observe(missingWorkerTimeout+pollInterval, stuck), "a restart needs time to take effect")
}
