// Package verifytest runs the failure checks of package verify as Go subtests.
//
// This package is part of Warren's supported API (see docs/compatibility.md).
package verifytest

import (
	"cmp"
	"context"
	"errors"
	"path"
	"path/filepath"
	"testing"
	"time"

	"warren/internal/interrupt"
	"warren/topology"
	"warren/verify"
	"warren/verify/fault"
	"warren/verify/report"
)

// cleanupTime is the time before the test's deadline that is reserved for healing the cluster and for the
// test's own cleanup. At the deadline, `go test` exits without running either.
const cleanupTime = 2 * time.Minute

var errDeadline = errors.New("the test is about to time out: pass a longer -timeout to `go test`")

// Run calls [verify.Run] in a subtest for each fault that opts selects. A subtest has the name of its fault,
// so `go test -run TestCluster/leader-killed` injects only that fault. With opts.Random or opts.Overlap,
// there is a single subtest named "schedule".
//
// Progress goes to the test's output by default, and each subtest has its own subdirectory of opts.ReportDir.
// If a subtest has not checked availability, for example because its fault has no time limit, it logs that.
// After Ctrl-C, and shortly before the test would time out, Run heals the cluster and fails the test.
func Run(t *testing.T, outputs topology.Outputs, opts verify.Options) {
	t.Helper()
	if err := opts.Validate(); err != nil {
		t.Fatal(err)
	}
	ctx, stop := interrupt.Context(t.Context())
	defer stop()
	if deadline, ok := t.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, deadline.Add(-cleanupTime), errDeadline)
		defer cancel()
	}

	if opts.Random > 0 || opts.Overlap != nil {
		t.Run("schedule", func(t *testing.T) {
			run, err := verify.Run(ctx, outputs, forSubtest(t, opts))
			logUnchecked(t, run)
			if err != nil {
				t.Fatal(err)
			}
		})
		return
	}
	for _, f := range opts.SelectedFaults(outputs) {
		t.Run(f.Name, func(t *testing.T) {
			if err := context.Cause(ctx); err != nil {
				t.Fatal(err)
			}
			single := forSubtest(t, opts)
			single.Set = verify.Basic
			single.Faults = []fault.Fault{f}
			run, err := verify.Run(ctx, outputs, single)
			logUnchecked(t, run)
			opts.Speed = cmp.Or(opts.Speed, run.Speed) // The other subtests do not measure the machine again.
			if errors.Is(err, verify.ErrUnavailable) && opts.Set == verify.All {
				t.Skip(err)
			}
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}

// logUnchecked logs why a scenario can have passed although a client stalled.
func logUnchecked(t testing.TB, run report.Run) {
	t.Helper()
	for _, s := range run.Scenarios {
		for _, reason := range s.Verdict.NotChecked {
			t.Logf("%s: %s", s.Name, reason)
		}
	}
}

// forSubtest returns options whose progress and report belong to a subtest.
func forSubtest(t *testing.T, opts verify.Options) verify.Options {
	t.Helper()
	if opts.Progress == nil {
		opts.Progress = t.Output()
	}
	if opts.ReportDir != "" {
		opts.ReportDir = filepath.Join(opts.ReportDir, path.Base(t.Name()))
	}
	return opts
}
