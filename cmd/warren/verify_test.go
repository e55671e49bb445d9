package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/traffic"
)

// execute runs warren with the given arguments and returns its combined output.
func execute(t *testing.T, args ...string) (string, error) {
	t.Helper()
	root := newRoot()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(args)
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

func TestVerifyListsEveryFault(t *testing.T) {
	out, err := execute(t, "verify", "--list")
	require.NoError(t, err)
	for _, f := range fault.All() {
		assert.Contains(t, out, f.Name)
	}
	for _, w := range traffic.AllWorkloads() {
		assert.Contains(t, out, w.Name+" ")
	}

	out, err = execute(t, "verify", "--list", "--json", "--fault", "leader-killed")
	require.NoError(t, err)
	var rows []struct{ Name, Description, Guarantee string }
	require.NoError(t, json.Unmarshal([]byte(out), &rows))
	require.Len(t, rows, 1)
	assert.Equal(t, "leader-killed", rows[0].Name)
	assert.NotEmpty(t, rows[0].Guarantee)
}

func TestVerifyRejectsInvalidFlags(t *testing.T) {
	for wantErr, args := range map[string][]string{
		`unknown fault "leader-kiled"`:    {"--fault", "leader-kiled"},
		`there is no workload "streem"`:   {"--workload", "streem"},
		"--rate":                          {"--rate", "0"},
		"random -1: must be at least 0":   {"--random", "-1"},
		"none of the others can be":       {"--overlap", "1", "--fault", "leader-killed"},
		"shrink requires overlap":         {"--random", "20", "--shrink"},
		"[inject no-faults] were all set": {"--no-faults", "--inject", "true", "--heal", "true"},
		"[all history] were all set":      {"--history", "file", "--all"},
		"missing [heal]":                  {"--url", "amqp://a/", "--inject", "true"},
		"URL 1 is not a valid AMQP URI":   {"--url", "localhost"},
	} {
		_, err := execute(t, append([]string{"verify"}, args...)...)
		require.Error(t, err)
		assert.Contains(t, err.Error(), wantErr)
	}
}

// The rate must be high enough to keep every queue busy. A queue that receives no message during a fault
// would pass without being tested.
func TestRateMustKeepEveryQueueActive(t *testing.T) {
	list := func(args ...string) error {
		_, err := execute(t, append([]string{"verify", "--list", "--workload", "many-queues"}, args...)...)
		return err
	}
	// The minimum rate is a fifth of the number of queues. Without --queues there are 100 queues, so the
	// minimum is 20.
	assert.NoError(t, list("--queues", "5000"), "without --rate, the rate must rise to the minimum")
	assert.NoError(t, list("--queues", "5000", "--rate", "1000"))
	assert.ErrorContains(t, list("--queues", "5000", "--rate", "100"), "a rate of at least 1000")
	assert.ErrorContains(t, list("--rate", "1"), "a rate of at least 20")
}

func TestSoakRejectsInvalidFlags(t *testing.T) {
	for wantErr, args := range map[string][]string{
		"--rate 0":                      {"--rate", "0"},
		"rate NaN":                      {"--rate", "NaN"},
		"overlap -1":                    {"--overlap", "-1"},
		"size -1":                       {"--size", "-1"},
		`there is no workload "streem"`: {"--workload", "streem"},
	} {
		_, err := execute(t, append([]string{"soak"}, args...)...)
		assert.ErrorContains(t, err, wantErr)
	}
}

// saveHistory saves a history, which is the record of the publishes and deliveries in one scenario, and
// returns the file's path. The history contains one confirmed and delivered message. If lost is true, it
// also contains a confirmed message with the ID "gone" that was never delivered.
func saveHistory(t *testing.T, lost bool) string {
	t.Helper()
	h := history.History{
		Scenario: "leader-killed", Started: time.Now().UTC(), Paths: []string{history.AnyNode},
		Traffic: history.Span{To: time.Second}, Drained: true,
		Publishes: []history.Publish{
			{ID: "kept", Path: history.AnyNode, At: 1, Done: 2, Outcome: history.Confirmed},
			{ID: "gone", Path: history.AnyNode, At: 3, Done: 4, Outcome: history.Confirmed},
		},
		Deliveries: []history.Delivery{{ID: "kept", Path: history.AnyNode, At: 5}},
	}
	if !lost {
		h.Publishes = h.Publishes[:1]
	}
	path := filepath.Join(t.TempDir(), "history.jsonl.gz")
	require.NoError(t, h.Save(path))
	return path
}

func TestVerifyChecksSavedHistories(t *testing.T) {
	out, err := execute(t, "verify", "--history", saveHistory(t, false), saveHistory(t, false))
	require.NoError(t, err)
	assert.Contains(t, out, "PASSED")

	out, err = execute(t, "verify", "--history", saveHistory(t, true))
	require.ErrorIs(t, err, verify.ErrFailed)
	assert.Contains(t, out, "lost: gone")

	out, err = execute(t, "verify", "--history", "--json", saveHistory(t, true))
	require.ErrorIs(t, err, verify.ErrFailed)
	var run report.Run
	require.NoError(t, json.Unmarshal([]byte(out), &run))
	require.Len(t, run.Scenarios, 1)
	assert.Equal(t, []string{"gone"}, run.Scenarios[0].Verdict.Lost.IDs)

	_, err = execute(t, "verify", "--history", "/does/not/exist")
	assert.ErrorContains(t, err, "load history")
}

// With --no-faults or --inject, `warren verify` accepts an outputs file that contains only AMQP URLs. The
// URL here is rejected because of its virtual host, which proves that the file was read. The error message
// must not reveal the URL's password.
func TestVerifyTakesAddressesFromAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cluster.json")
	require.NoError(t, os.WriteFile(file, []byte(`{"amqpUrls": ["amqp://a:secret@host/shop"]}`), 0o600))
	_, err := execute(t, "verify", "--outputs", file, "--no-faults")
	require.ErrorContains(t, err, `URL 1 (host) names the virtual host "shop"`)
	assert.NotContains(t, err.Error(), "secret")

	_, err = execute(t, "verify", "--outputs", file)
	assert.ErrorContains(t, err, "--no-faults or --inject")
}
