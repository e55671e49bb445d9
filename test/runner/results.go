package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"warren/internal/atomicfile"
)

// Both files are committed, so that a run can be resumed on another machine. The paths are relative to the
// repository.
const (
	resultsFile = "test/results.json"
	summaryPage = "docs/test-results.md"
)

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
	// Commit is the commit that was checked out. It ends in "-dirty" if there were uncommitted changes.
	Commit string `json:"commit"`
	// Fingerprint identifies the code that was tested. See fingerprints.
	Fingerprint string `json:"fingerprint"`

	// logExcerpt contains the lines that are shown if the test has not passed. It is not saved.
	logExcerpt []string
}

func (r result) duration() time.Duration { return time.Duration(r.Seconds) * time.Second }

// record contains the results of the long suite, and determines which of them apply to the current code.
type record struct {
	root string
	// results and fingerprints are keyed by the ID of a test. fingerprints describes the current code.
	results      map[string]result
	fingerprints map[string]string
}

// loadRecord reads the results of earlier runs, if there are any.
func loadRecord(ctx context.Context, root string, tests []clusterTest) (*record, error) {
	current, err := fingerprints(ctx, root, tests)
	if err != nil {
		return nil, err
	}
	r := &record{root: root, results: map[string]result{}, fingerprints: current}

	text, err := os.ReadFile(filepath.Join(root, resultsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &r.results); err != nil {
		return nil, fmt.Errorf("reading %s: %w; delete the file to start again", resultsFile, err)
	}
	return r, nil
}

// fingerprints returns a digest for each test. The digest changes when the product changes, or when the file
// that declares the test changes. Changes to the documentation and to other test code do not affect it.
func fingerprints(ctx context.Context, root string, tests []clusterTest) (map[string]string, error) {
	files, err := listFiles(ctx, root)
	if err != nil {
		return nil, err
	}
	product := sha256.New()
	for _, file := range files {
		if !isProductFile(file) {
			continue
		}
		contents, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(product, "%q %x\n", file, sha256.Sum256(contents))
	}

	digests := map[string]string{}
	for _, test := range tests {
		source, err := os.ReadFile(filepath.Join(root, test.file))
		if err != nil {
			return nil, err
		}
		digest := sha256.Sum256(append(product.Sum(nil), source...))
		digests[test.id()] = fmt.Sprintf("%x", digest[:8])
	}
	return digests, nil
}

// isProductFile reports whether a file is part of what the tests examine. That excludes the
// documentation, the tests and benchmarks themselves, and the CI scripts.
func isProductFile(file string) bool {
	isDocumentation := strings.HasSuffix(file, ".md") || strings.HasPrefix(file, "docs/")
	isTestCode := strings.HasSuffix(file, "_test.go") || strings.HasPrefix(file, "test/") ||
		strings.Contains(file, "/testdata/") || strings.HasPrefix(file, "lab/bench/")
	isCI := strings.HasPrefix(file, ".ci/") || strings.HasPrefix(file, ".github/")
	return !isDocumentation && !isTestCode && !isCI
}

// isCurrent reports whether the test has a result for the current code.
func (r *record) isCurrent(test clusterTest) bool {
	return r.results[test.id()].Fingerprint == r.fingerprints[test.id()]
}

// hasPassed reports whether the test has passed on the current code.
func (r *record) hasPassed(test clusterTest) bool {
	return r.isCurrent(test) && r.results[test.id()].Outcome == passed
}

// save writes the results of the given tests, and the page that summarizes them. The results of tests that
// no longer exist are dropped.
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
	if err := replaceFile(filepath.Join(r.root, resultsFile), string(text)+"\n"); err != nil {
		return err
	}
	return replaceFile(filepath.Join(r.root, summaryPage), r.summary(tests))
}

// replaceFile writes a file atomically, so that killing the runner cannot destroy the results of many hours.
func replaceFile(name, contents string) error {
	return atomicfile.Write(name, []byte(contents), 0o644)
}

const summaryHeader = `# Test results

<!-- Generated by tools/cluster-tests --long, from test/results.json. -->

This page shows the most recent result of each test that runs on a real cluster. ` + "`make test-faults`" + `
updates it; see [The long suite](../CONTRIBUTING.md#the-long-suite). A result is marked as outdated if the
product or the test has changed since the test ran. The tests in the short tier also run in
` + "`make test-integration`" + `, which does not record its results here.

When this page was generated, **%d of %d tests had passed on the current code**. The durations add up to %s.

| Test | Tier | Result | Duration | Commit |
|---|---|---|---|---|
`

// summary renders the results of the given tests as a Markdown page.
func (r *record) summary(tests []clusterTest) string {
	var rows strings.Builder
	var total time.Duration
	passedCount := 0
	for _, test := range tests {
		last, hasRun := r.results[test.id()]
		if !hasRun {
			fmt.Fprintf(&rows, "| `%s` | %s | not run | | |\n", test.id(), test.tier)
			continue
		}
		status := string(last.Outcome)
		if !r.isCurrent(test) {
			status += ", outdated"
		}
		if r.hasPassed(test) {
			passedCount++
		}
		total += last.duration()
		fmt.Fprintf(&rows, "| `%s` | %s | %s | %s | %s |\n", test.id(), test.tier, status, last.duration(),
			last.Commit)
	}
	return fmt.Sprintf(summaryHeader, passedCount, len(tests), total) + rows.String()
}
