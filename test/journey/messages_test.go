package journey

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// missingIDs returns the IDs from 1 to count that have no message in the output of `warren consume --print`.
func missingIDs(output string, count int) []int {
	var missing []int
	for id := 1; id <= count; id++ {
		if !strings.Contains(output, fmt.Sprintf(`{"id":%d,`, id)) {
			missing = append(missing, id)
		}
	}
	return missing
}

func TestOtherMessagesDoNotHideALostMessage(t *testing.T) {
	const output = `{"id":2,"text":""} {"id":2,"text":""} {"id":13,"text":""}`
	assert.Equal(t, []int{1, 3}, missingIDs(output, 3))
}
