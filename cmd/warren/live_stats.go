package main

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"warren/internal/progress"
)

// startLiveStats prints a line with the elapsed time and the result of stats every second. The returned
// function stop prints one last line and ends the output. With --json, nothing is printed.
func (o *options) startLiveStats(out io.Writer, stats func() string) (stop func()) {
	if o.json {
		return func() {}
	}
	start := time.Now()
	line := func() string { return fmt.Sprintf("%5.0fs  %s", time.Since(start).Seconds(), stats()) }
	report := progress.To(out)
	stopTicker := report.Every(time.Second, line)
	return func() {
		stopTicker()
		report(line())
	}
}

// connectionLogger returns a logger for a client's connection events.
func connectionLogger(out io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelInfo}))
}
