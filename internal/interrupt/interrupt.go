// Package interrupt lets a command clean up before it exits on a signal.
package interrupt

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// Context returns a context that is canceled by the first SIGINT, SIGTERM or SIGHUP, so that the command
// can heal faults and close connections. A second SIGINT or SIGTERM kills the process.
func Context(parent context.Context) (context.Context, context.CancelFunc) {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // SIGHUP is ignored under nohup.
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(parent, signals...)
	keepSignals := context.AfterFunc(ctx, func() {
		// Ignore the signals that would kill the process during its cleanup when the terminal is closed. A
		// closing terminal sends SIGHUP twice. It also kills any process that reads this command's output, such
		// as tee, so the next write causes SIGPIPE.
		signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
		stop()
	})
	return ctx, func() {
		keepSignals() // A test process may go on to create another context.
		stop()
	}
}

// PrintNoticeOnCancel arranges for a notice to be printed to out when ctx is canceled. The notice says that
// the cluster is being repaired before the command exits. Calling stop prevents the notice from being
// printed.
func PrintNoticeOnCancel(ctx context.Context, out io.Writer) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		// Start a new line, because the terminal has echoed ^C on the current one.
		fmt.Fprintln(out, "\nInterrupted. Repairing the cluster before exiting, which may take several minutes. "+
			"If you press Ctrl-C again, the cluster may stay broken.")
	})
}
