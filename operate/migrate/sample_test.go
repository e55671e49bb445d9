package migrate

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAShortSampleIsNotTakenForTheWhole(t *testing.T) {
	short := sample{}.cutShort(10, []sampledMessage{{Behind: 9}, {Behind: 8}})
	assert.Equal(t, "the management API returned only 2 of 10 messages", short.Failure)
	assert.Equal(t, 8, short.withheld)

	for name, messages := range map[string][]sampledMessage{
		"all that were requested": {{Behind: 9}, {Behind: 8}},
		"the queue has shrunk":    {{Behind: 0}},
		"the queue is empty":      nil,
	} {
		assert.Zero(t, sample{}.cutShort(2, messages), name)
	}
}

func TestASampleAsksForNoMoreThanTheManagementAPIReturns(t *testing.T) {
	q := testQueue(oldSeries, 100)
	assert.Equal(t, 100, q.sampleSize())
	q.Bytes = 100 << 20
	assert.Equal(t, 64, q.sampleSize())
}
