package progress_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/progress"
)

func TestControlCharactersAreEscaped(t *testing.T) {
	var out strings.Builder
	progress.To(&out).Printf("Moving %s.", "jobs\x1b[2J")
	assert.Equal(t, `Moving jobs\x1b[2J.`+"\n", out.String())
}

func TestPrintLinesKeepsLineBreaks(t *testing.T) {
	var out strings.Builder
	progress.To(&out).PrintLines("rabbit1 has an alarm\nrabbit2 has an alarm")
	assert.Equal(t, "rabbit1 has an alarm\nrabbit2 has an alarm\n", out.String())
}

func TestNilFuncDiscardsLines(t *testing.T) {
	var report progress.Func
	assert.NotPanics(t, func() { report.Printf("Moving %s.", "jobs") })
}

func TestEveryReportsUntilItIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		stop := progress.To(&out).Every(time.Second, func() string { return "waiting" })
		time.Sleep(2500 * time.Millisecond)
		stop()
		time.Sleep(time.Minute)
		assert.Equal(t, "waiting\nwaiting\n", out.String())
	})
}

func TestCountBytesReportsTheTotalEveryFewSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		counter := progress.To(&out).CountBytes("Copying rabbit1")
		for range 4 {
			time.Sleep(2 * time.Second)
			_, err := counter.Write(make([]byte, 1000))
			require.NoError(t, err)
		}
		// CountBytes reports a total at most every 5 s. The writes happen after 2, 4, 6 and 8 s, so only the
		// third one is reported.
		assert.Equal(t, "Copying rabbit1.\nCopying rabbit1: 2.9 KiB\n", out.String())
	})
}
