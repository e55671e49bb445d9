package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"warren/internal/atomicfile"
	"warren/internal/testimage"
)

// resultsFile is committed, so that a run can be resumed on another machine. The path is relative to the
// repository.
const resultsFile = "test/results.json"

// resultsPath returns the file that has the results for the image under test. Only those for the default
// image are committed, because a pass on one image says nothing about another.
func resultsPath(root string) string {
	if testimage.IsChosen() {
		return filepath.Join(root, ".warren", "results-"+url.QueryEscape(testimage.Reference())+".json")
	}
	return filepath.Join(root, resultsFile)
}

// outcome is how a run of a test ended.
type outcome string

const (
	passed  outcome = "passed"
	failed  outcome = "failed"
	skipped outcome = "skipped"
)

// result describes the most recent run of one test in the long suite.
type result struct {
	Outcome outcome `json:"outcome"`
	// Seconds is the duration of the run. For the first test of a package, it includes the compilation.
	Seconds int `json:"seconds"`
	// Commit is the abbreviated hash of the commit that was tested.
	Commit string `json:"commit"`

	// isCurrent is true if the result is from this run, or from a commit that --since accepts.
	isCurrent bool
	// logExcerpt contains the lines that are shown if the test has not passed. It is not saved.
	logExcerpt []string
}

func (r result) duration() time.Duration { return time.Duration(r.Seconds) * time.Second }

// record contains the results of the long suite.
type record struct {
	root string
	// results is keyed by the ID of a test.
	results map[string]result
}

// loadRecord reads the results of earlier runs, if there are any. None of them is current until acceptSince
// is called.
func loadRecord(root string) (*record, error) {
	r := &record{root: root, results: map[string]result{}}
	text, err := os.ReadFile(resultsPath(root))
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &r.results); err != nil {
		return nil, fmt.Errorf("reading %s: %w; delete the file to start again", resultsPath(root), err)
	}
	return r, nil
}

// acceptSince marks a result as current if it was recorded on the given git revision, or on a commit that
// leads from that revision to HEAD.
func (r *record) acceptSince(ctx context.Context, revision string) error {
	first, err := git(ctx, r.root, "rev-parse", "--verify", revision+"^{commit}")
	if err != nil {
		return fmt.Errorf("--since %s is not a commit: %w", revision, err)
	}
	later, err := git(ctx, r.root, "rev-list", "--ancestry-path", first+"..HEAD")
	if err != nil {
		return err
	}
	accepted := append(strings.Fields(later), first)
	for id, last := range r.results {
		last.isCurrent = slices.ContainsFunc(accepted, func(commit string) bool {
			return last.Commit != "" && strings.HasPrefix(commit, last.Commit)
		})
		r.results[id] = last
	}
	return nil
}

// hasPassed reports whether the test has a current result, and that result is a pass.
func (r *record) hasPassed(test clusterTest) bool {
	last := r.results[test.id()]
	return last.isCurrent && last.Outcome == passed
}

// save writes the results of the given tests. The results of tests that no longer exist are dropped.
func (r *record) save(tests []clusterTest) error {
	results := map[string]result{}
	for _, test := range tests {
		if last, ok := r.results[test.id()]; ok {
			results[test.id()] = last
		}
	}
	text, err := json.MarshalIndent(results, "", "  ")
	if err != nil {
		return err
	}
	path := resultsPath(r.root)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(path, append(text, '\n'), 0o644)
}

// checkedOutCommit returns the abbreviated hash of HEAD. It returns an error if any file except the results
// differs from that commit, because a result would then be recorded for code that was not tested.
func checkedOutCommit(ctx context.Context, root string) (string, error) {
	changes, err := git(ctx, root, "status", "--porcelain", "--", ".", ":!"+resultsFile)
	if err != nil {
		return "", err
	}
	if changes != "" {
		return "", fmt.Errorf("results are recorded by commit, so commit these changes first:\n%s", changes)
	}
	return git(ctx, root, "rev-parse", "--short=8", "HEAD")
}
