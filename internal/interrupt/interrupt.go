// Package interrupt lets a program that is told to end clean up first.
package interrupt

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// Context returns a context that the first signal cancels, so that faults are healed and connections closed;
// the second one kills.
func Context(parent context.Context) (context.Context, context.CancelFunc) {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // nohup
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(parent, signals...)
	context.AfterFunc(ctx, func() {
		// A terminal that closes sends this signal twice, and also ends programs that read the output, such as
		// tee.
		signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
		stop()
	})
	return ctx, stop
}

// Explain says at the first signal that the program repairs the cluster before it ends. It does so until stop
// is called.
func Explain(ctx context.Context, out io.Writer) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		// The terminal has written ^C into the last line.
		fmt.Fprintln(out, "\nInterrupted. The cluster is repaired first, which may take minutes. If you press "+
			"Ctrl-C again, it may stay broken.")
	})
}
