package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/doctor"
)

func TestStatusMentionsASeriesWithoutSupport(t *testing.T) {
	for _, test := range []struct {
		series, time string
		hasEnded     bool
	}{
		{"4.3", "2027-01-31T23:59:59Z", false},
		{"4.3", "2027-02-01T00:00:00Z", true},
		{"4.4", "2027-07-31T23:59:59Z", false},
		{"4.4", "2027-08-01T00:00:00Z", true},
		{"4.2", "2027-01-01T00:00:00Z", true},
		{"3.10", "2027-01-01T00:00:00Z", true},
		{"9.0", "2030-01-01T00:00:00Z", false},
		{"", "2030-01-01T00:00:00Z", false},
	} {
		now, err := time.Parse(time.RFC3339, test.time)
		require.NoError(t, err)
		status := doctor.Status{Series: test.series, Time: now}
		for _, format := range []statusFormat{{}, {json: true}} {
			var out bytes.Buffer
			require.NoError(t, format.print(&out, status, firingAlerts{}))
			isMentioned := strings.Contains(out.String(), "support for RabbitMQ "+test.series+" has ended")
			assert.Equal(t, test.hasEnded, isMentioned, "%+v:\n%s", test, &out)
		}
		assert.Equal(t, doctor.Status{Time: now}.Problems(), status.Problems(), "the note is not a problem")
	}
}
