package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"github.com/spf13/pflag"

	"warren/internal/terminal"
)

// The exit statuses other than 0. By shell convention, 130 means that the command was interrupted.
const (
	exitFailure     = 1
	exitUsage       = 2
	exitInterrupted = 130
)

// usageError is a mistake in the command line.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func usageErrorf(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// runCommandLine runs a command line, and returns the exit status. With --json, a command that fails before
// it has printed its result prints the error as JSON instead.
func runCommandLine(ctx context.Context, args []string, stdout *os.File, stderr io.Writer) int {
	root := newRoot()
	root.SetArgs(args)
	root.SetErr(stderr)
	root.SetOut(stdout)
	var jsonOutput *watchedFile
	if asksForJSON(args) {
		jsonOutput = &watchedFile{file: stdout}
		root.SetOut(jsonOutput)
	}

	cmd, err := root.ExecuteContextC(ctx)
	if err != nil && !hasStarted(cmd) {
		err = usageErrorf("%w\nRun `%s --help` for its usage", err, cmd.CommandPath())
	}
	status := reportError(ctx, stderr, err)
	if err != nil && jsonOutput != nil && !jsonOutput.isWritten.Load() {
		// The error is also on standard error, so nothing is lost if this fails.
		_ = printJSON(stdout, map[string]any{"error": err.Error(), "exitStatus": status})
	}
	return status
}

// reportError prints err, if it is not nil, and returns the corresponding exit status.
func reportError(ctx context.Context, stderr io.Writer, err error) int {
	if err == nil {
		return 0
	}
	fmt.Fprintln(stderr, "warren:", terminal.EscapeLines(err.Error())) // It can quote names from clients.
	_, isUsage := errors.AsType[usageError](err)
	switch {
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return exitInterrupted
	case isUsage:
		return exitUsage
	default:
		return exitFailure
	}
}

// asksForJSON reports whether a command line has --json. It also works if the rest of the line is invalid.
func asksForJSON(args []string) bool {
	flags := lenientFlagSet()
	asks := flags.Bool("json", false, "")
	_ = flags.Parse(args) // The command reports invalid arguments.
	return *asks
}

// lenientFlagSet returns a flag set that silently skips unknown flags.
func lenientFlagSet() *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.SetOutput(io.Discard)
	return flags
}

// watchedFile is a file that records whether anything has been written to it.
type watchedFile struct {
	file      *os.File
	isWritten atomic.Bool
}

func (f *watchedFile) Write(p []byte) (int, error) {
	f.isWritten.Store(true)
	return f.file.Write(p)
}

// Fd lets [terminal.Is] recognize a terminal.
func (f *watchedFile) Fd() uintptr { return f.file.Fd() }
