// Package progress reports what a long operation is doing, one line of text at a time.
//
// An operation accepts a [Func] and reports through it. The caller decides where the lines go: the warren
// command prints them to standard error, and the Pulumi component shows them as the status of a resource.
package progress

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"warren/internal/english"
	"warren/internal/terminal"
)

// Func receives one line of progress, without a trailing newline. The methods of a nil Func, such as
// Printf, discard all lines. Calling a nil Func directly panics.
type Func func(line string)

// To returns a Func that prints each line to out. It escapes control characters, because a line can contain
// untrusted text such as a queue name. The Func is safe for concurrent use.
func To(out io.Writer) Func {
	var mutex sync.Mutex
	return func(line string) {
		mutex.Lock()
		defer mutex.Unlock()
		fmt.Fprintln(out, terminal.Escape(line))
	}
}

// Printf formats a line and reports it.
func (f Func) Printf(format string, args ...any) {
	if f != nil {
		f(fmt.Sprintf(format, args...))
	}
}

// PrintLines reports each line of a text that can have several lines, such as the message of joined errors.
func (f Func) PrintLines(text string) {
	for line := range strings.SplitSeq(text, "\n") {
		f.Printf("%s", line)
	}
}

// Every calls line at each interval and reports the result, until the returned function stop is called.
// Once stop has returned, no more lines are reported.
func (f Func) Every(interval time.Duration, line func() string) (stop func()) {
	quit := make(chan struct{})
	var reporter sync.WaitGroup
	reporter.Go(func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-quit:
				return
			case <-ticker.C:
				f.Printf("%s", line())
			}
		}
	})
	return func() {
		close(quit)
		reporter.Wait()
	}
}

// byteCountInterval is the shortest time between two reports of a byte count.
const byteCountInterval = 5 * time.Second

// CountBytes reports that an activity such as "Copying rabbit1" has started. It returns a writer that
// discards its input, and reports every few seconds how many bytes it has received.
func (f Func) CountBytes(activity string) io.Writer {
	f.Printf("%s.", activity)
	return &byteCounter{report: f, activity: activity, lastReport: time.Now()}
}

type byteCounter struct {
	report     Func
	activity   string
	total      int64
	lastReport time.Time
}

func (c *byteCounter) Write(p []byte) (int, error) {
	c.total += int64(len(p))
	if time.Since(c.lastReport) > byteCountInterval {
		c.report.Printf("%s: %s", c.activity, english.Bytes(c.total))
		c.lastReport = time.Now()
	}
	return len(p), nil
}
