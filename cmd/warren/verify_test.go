package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/scenario"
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
	var rows []struct{ Name, Description, Promise string }
	require.NoError(t, json.Unmarshal([]byte(out), &rows))
	require.Len(t, rows, 1)
	assert.Equal(t, "leader-killed", rows[0].Name)
	assert.NotEmpty(t, rows[0].Promise)
}

func TestVerifyRejectsInvalidFlags(t *testing.T) {
	for wantErr, args := range map[string][]string{
		`unknown fault "leader-kiled"`:    {"--fault", "leader-kiled"},
		`there is no workload "streem"`:   {"--workload", "streem"},
		"--rate":                          {"--rate", "0"},
		"--random -1: must be at least 0": {"--random", "-1"},
		"none of the others can be":       {"--overlap", "1", "--fault", "leader-killed"},
		"--shrink requires --overlap":     {"--random", "20", "--shrink"},
		"[inject no-faults] were all set": {"--no-faults", "--inject", "true", "--heal", "true"},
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
	verify := func(args ...string) error {
		_, err := execute(t, append([]string{"verify", "--list", "--workload", "many-queues"}, args...)...)
		return err
	}
	// The minimum rate is a fifth of the number of queues. Without --queues there are 100 queues, so the
	// minimum is 20.
	assert.NoError(t, verify("--queues", "5000"), "without --rate, the rate must rise to the minimum")
	assert.NoError(t, verify("--queues", "5000", "--rate", "1000"))
	assert.ErrorContains(t, verify("--queues", "5000", "--rate", "100"), "at least --rate 1000")
	assert.ErrorContains(t, verify("--rate", "1"), "at least --rate 20")
}

// With --alerts, a run normally includes ten minutes without faults, which are listed as a pseudo-fault
// named history.Nothing. A random schedule omits that period, because ten minutes is longer than most
// values of --duration.
func TestRandomScheduleOmitsTheQuietPeriod(t *testing.T) {
	assert.Contains(t, fault.Names((&verifyFlags{alerts: true}).defaultFaults()), history.Nothing)
	assert.NotContains(t, fault.Names((&verifyFlags{alerts: true, randomFaultCount: 3}).defaultFaults()),
		history.Nothing)
	assert.NotContains(t, fault.Names((&verifyFlags{}).defaultFaults()), history.Nothing)
}

func TestSoakRejectsInvalidFlags(t *testing.T) {
	for wantErr, args := range map[string][]string{
		"--rate 0":                      {"--rate", "0"},
		"--rate NaN":                    {"--rate", "NaN"},
		"--size -1":                     {"--size", "-1"},
		`there is no workload "streem"`: {"--workload", "streem"},
	} {
		_, err := execute(t, append([]string{"soak"}, args...)...)
		assert.ErrorContains(t, err, wantErr)
	}
}

// A random schedule must only contain faults that the cluster supports, because a single unavailable fault
// would cause the whole schedule to be skipped. Of the three faults here, only leader-killed is available.
func TestRandomScheduleUsesOnlyAvailableFaults(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: "http://127.0.0.1:15671", Nodes: make([]topology.NodeOutput, 3),
	})
	require.NoError(t, err)
	defer c.Close()
	// An overlap of -1 is the flag's default, and disables overlapping faults.
	v := verifyFlags{randomFaultCount: 20, seed: 7, maxImpairedNodes: -1}
	faults, err := scenario.Select(fault.All(), []string{"leader-killed", "majorities-ring", "minority-paused"})
	require.NoError(t, err)
	scenarios, err := v.scenarios(t.Context(), scenario.ClusterRig{Cluster: c}, faults)
	require.NoError(t, err)
	require.Len(t, scenarios[0].Steps, 20)
	for _, step := range scenarios[0].Steps {
		assert.Equal(t, "leader-killed", step.Fault.Name)
	}

	// Without leader-killed, none of the faults is available, which is an error.
	_, err = v.scenarios(t.Context(), scenario.ClusterRig{Cluster: c}, faults[1:])
	assert.ErrorContains(t, err, "majorities-ring: needs 5 nodes, but the stack has 3")
}

// Naming an unavailable fault with --fault is an error. If the fault were only skipped, the run would still
// count as passed.
func TestAFaultAskedForByNameMustBeAvailable(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: "http://127.0.0.1:15671", Nodes: make([]topology.NodeOutput, 3),
	})
	require.NoError(t, err)
	defer c.Close()
	v := verifyFlags{faultNames: []string{"leader-killed", "majorities-ring"}, maxImpairedNodes: -1}
	faults, err := scenario.Select(fault.All(), v.faultNames)
	require.NoError(t, err)
	_, err = v.scenarios(t.Context(), scenario.ClusterRig{Cluster: c}, faults)
	assert.ErrorContains(t, err, "majorities-ring: needs 5 nodes, but the stack has 3")

	// Without --fault, the same faults cause no error, and each gets a scenario.
	v.faultNames = nil
	scenarios, err := v.scenarios(t.Context(), scenario.ClusterRig{Cluster: c}, faults)
	require.NoError(t, err)
	assert.Len(t, scenarios, 2)
}

// `warren verify --storage` must fail if the container image with the disk tools is missing. Otherwise,
// only the scenarios without a real fault would run: the restart that measures the machine's speed, and the
// quiet minutes of --alerts. Passing those proves nothing.
func TestDiskFaultsRequireTheirImage(t *testing.T) {
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{"GET /images/": enginetest.NotFound}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	for _, alerts := range []bool{false, true} {
		v := verifyFlags{storage: true, alerts: alerts, maxImpairedNodes: -1}
		_, err := v.scenarios(t.Context(), scenario.ClusterRig{Cluster: c}, v.defaultFaults())
		assert.ErrorContains(t, err, "missing image warren/disktools:3", "alerts: %t", alerts)
	}
}

// If the Docker engine fails to report whether a fault is available, the run must fail. If the fault were
// dropped instead, the same seed would produce a different schedule.
func TestEngineErrorDoesNotSkipFaults(t *testing.T) {
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	v := verifyFlags{randomFaultCount: 20, seed: 7, maxImpairedNodes: -1}
	_, err := v.scenarios(t.Context(), scenario.ClusterRig{Cluster: c}, v.defaultFaults())
	assert.ErrorIs(t, err, fault.ErrAvailabilityUnknown)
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

func TestJudgeChecksSavedHistories(t *testing.T) {
	out, err := execute(t, "judge", saveHistory(t, false), saveHistory(t, false))
	require.NoError(t, err)
	assert.Contains(t, out, "PASSED")

	out, err = execute(t, "judge", saveHistory(t, true))
	require.ErrorIs(t, err, errVerificationFailed)
	assert.Contains(t, out, "lost: gone")

	out, err = execute(t, "judge", "--json", saveHistory(t, true))
	require.ErrorIs(t, err, errVerificationFailed)
	var results []checker.Result
	require.NoError(t, json.Unmarshal([]byte(out), &results))
	require.Len(t, results, 1)
	assert.Equal(t, []string{"gone"}, results[0].Lost.IDs)

	_, err = execute(t, "judge", "/does/not/exist")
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
