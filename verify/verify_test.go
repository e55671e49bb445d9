package verify

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/auto"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
	"warren/verify/scenario"
)

func faultsNamed(t *testing.T, names ...string) []fault.Fault {
	t.Helper()
	faults, err := scenario.Select(fault.All(), names)
	require.NoError(t, err)
	return faults
}

// scenariosOn returns the scenarios that opts selects for a stack of three nodes on a fake engine.
func scenariosOn(t *testing.T, engine *enginetest.Fake, opts Options) ([]scenario.Scenario, error) {
	t.Helper()
	engine.Start(t)
	// Nothing listens on these ports, whereas a running dev stack would respond on the default ports.
	config := topology.Config{Ports: topology.PortsConfig{AMQP: 1, Management: 4}}
	env := scenario.StackEnv{Cluster: enginetest.Open(t, config)}
	return opts.withDefaults().prepareScenarios(t.Context(), env)
}

func engineWithoutImages() *enginetest.Fake {
	return &enginetest.Fake{Handlers: map[string]http.HandlerFunc{"GET /images/": enginetest.NotFound}}
}

func TestSelectedFaults(t *testing.T) {
	names := func(opts Options, hosts int) []string {
		return fault.Names(opts.SelectedFaults(topology.Outputs{Hosts: make([]topology.Host, hosts)}))
	}
	assert.Equal(t, []string{"follower-stopped", "leader-killed", "leader-partitioned"}, names(Options{}, 0))
	assert.Equal(t, []string{"follower-stopped", "leader-killed", "host-partitioned"}, names(Options{}, 3))
	assert.Equal(t, fault.Names(fault.Standard()), names(Options{Set: All}, 0))
	assert.Contains(t, names(Options{Set: All}, 3), "host-power-lost")
	assert.Contains(t, names(Options{Alerts: true}, 0), history.Baseline)
	assert.Equal(t, fault.Names(fault.Standard()), names(Options{Alerts: true, Random: 3}, 0))
	for _, f := range faultsNamed(t, append(names(Options{}, 0), names(Options{}, 3)...)...) {
		assert.NotNil(t, f.Check, "%s must check the load balancer", f.Name)
	}
}

func TestInvalidOptionsAreReportedTogether(t *testing.T) {
	_, err := Run(t.Context(), topology.Outputs{}, Options{
		Set: All, Faults: []fault.Fault{{Name: "../mine"}}, Overlap: new(1), Rate: -1, Queues: 5,
		DrainTimeout: -time.Second,
	})
	for _, want := range []string{
		"choose one of the two", "needs a Name", "needs an Inject", "overlap chooses", "rate -1", "many-queues",
		"drain timeout -1s",
	} {
		assert.ErrorContains(t, err, want)
	}
}

func TestRateGrowsWithTheQueues(t *testing.T) {
	assert.InDelta(t, 1000, Options{Workload: "many-queues", Queues: 5000}.withDefaults().Rate, 0)
}

func TestRunStartsWithItsDuration(t *testing.T) {
	var out strings.Builder
	_, err := scenariosOn(t, &enginetest.Fake{}, Options{Progress: &out})
	require.NoError(t, err)
	assert.Equal(t, "Verifying stack test. This takes about 3 minutes.\n", out.String())
}

// If a fault that the caller has asked for were only skipped, the run would count as passed.
func TestOnlyTheSetOfAllFaultsMaySkipSome(t *testing.T) {
	faults := faultsNamed(t, "leader-killed", "majorities-ring")
	_, err := scenariosOn(t, &enginetest.Fake{}, Options{Faults: faults})
	require.ErrorIs(t, err, ErrUnavailable)
	require.ErrorContains(t, err, "majorities-ring: needs 5 nodes, but the stack has 3")

	scenarios, err := scenariosOn(t, &enginetest.Fake{}, Options{Set: All})
	require.NoError(t, err)
	assert.Len(t, scenarios, len(fault.Standard()))
}

// A single unavailable fault would cause the whole schedule to be skipped.
func TestRandomScheduleUsesOnlyAvailableFaults(t *testing.T) {
	scenarios, err := scenariosOn(t, &enginetest.Fake{}, Options{Random: 500, Seed: 7})
	require.NoError(t, err)
	require.Len(t, scenarios[0].Steps, 500)
	for _, step := range scenarios[0].Steps {
		assert.NotEqual(t, "majorities-ring", step.Fault.Name)
	}
}

// If the fault were dropped instead, the same seed would produce a different schedule.
func TestEngineErrorDoesNotSkipFaults(t *testing.T) {
	engine := &enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/": enginetest.RespondError(http.StatusInternalServerError, "busy"),
	}}
	_, err := scenariosOn(t, engine, Options{Random: 20})
	assert.ErrorIs(t, err, fault.ErrAvailabilityUnknown)
}

func TestOnlyTheImagesOfTheSelectedFaultsAreNeeded(t *testing.T) {
	engineWithoutImages().Start(t)
	c := enginetest.Open(t, topology.Config{})
	missing := func(opts Options) []string { return missingImages(c, opts.SelectedFaults(c.Outputs())) }
	assert.Empty(t, missing(Options{Faults: faultsNamed(t, "leader-killed")}))
	assert.Equal(t, []string{topology.NetworkToolsImage}, missing(Options{}))
	assert.Equal(t, []string{topology.NetworkToolsImage, topology.ClockToolsImage}, missing(Options{Set: All}))
	assert.Equal(t, []string{topology.DiskToolsImage}, missing(Options{Set: Storage}))
}

func TestFailedImageBuildEndsTheRun(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "docker"), []byte("#!/bin/sh\nexit 1\n"), 0o755))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	_, err := scenariosOn(t, engineWithoutImages(), Options{Faults: faultsNamed(t, "clock-skewed")})
	require.ErrorContains(t, err, "getting "+topology.ClockToolsImage)
	assert.ErrorContains(t, err, "Docker engine", "the error must contain the script's explanation")
}

func TestEveryEntryPointRefusesAProtectedStack(t *testing.T) {
	engine := &enginetest.Fake{}
	engine.Start(t)
	outputs := topology.Outputs{
		ManagementURL: "http://127.0.0.1:1", Nodes: make([]topology.NodeOutput, 3), Protected: true,
	}
	_, err := Run(t.Context(), outputs, Options{})
	require.ErrorIs(t, err, ErrProtected)
	_, err = Soak(t.Context(), outputs, time.Hour, Options{})
	require.ErrorIs(t, err, ErrProtected)
	_, err = RunExternal(t.Context(), outputs, Commands{Inject: "true", Heal: "true"}, Options{})
	require.ErrorIs(t, err, ErrProtected)
	assert.Empty(t, engine.Started)
}

func TestIncompleteOutputsAreRefused(t *testing.T) {
	_, err := Run(t.Context(), topology.Outputs{ManagementURL: "http://127.0.0.1:1"}, Options{})
	assert.ErrorContains(t, err, "export all of the cluster's outputs")
}

func TestStaleOutputsAreRecognized(t *testing.T) {
	const node, job = 0, 3 // These are indexes of containers.
	check := func(container int, label, value string) error {
		engine := &enginetest.Fake{Containers: enginetest.Nodes("healthy", "healthy", "healthy", "healthy")}
		engine.Containers[job].Labels[topology.LabelRole] = topology.RoleReconcileJob
		engine.Containers[container].Labels[label] = value
		engine.Start(t)
		return checkOutputsAreCurrent(t.Context(), enginetest.Open(t, topology.Config{}))
	}
	assert.NoError(t, check(node, topology.LabelGeneration, "2"))
	assert.ErrorIs(t, check(job, topology.LabelProtected, "true"), ErrProtected)
	assert.ErrorContains(t, check(job, topology.LabelStack, "another stack"), "reconcile job")
	assert.ErrorIs(t, check(node, topology.LabelOwner, "another state"), errStaleOutputs)
	assert.ErrorIs(t, check(node, topology.LabelStack, "another stack"), errStaleOutputs)
}

func TestAnExternalRunRefusesWhatItCannotCheck(t *testing.T) {
	outputs, err := DecodeOutputs(strings.NewReader(`{"amqpUrls": ["amqp://127.0.0.1:1"]}`))
	require.NoError(t, err)
	_, err = RunExternal(t.Context(), outputs, Commands{Inject: "true"}, Options{Alerts: true, Set: All})
	for _, want := range []string{"both an Inject and a Heal", "check alerts", "select faults"} {
		assert.ErrorContains(t, err, want)
	}
}

func TestOnlyAPassedRunHasNoError(t *testing.T) {
	runOf := func(s report.Scenario) report.Run { return report.Run{Scenarios: []report.Scenario{s}} }
	passed := runOf(report.Scenario{})
	require.NoError(t, conclude(t.Context(), passed, nil))
	require.ErrorContains(t, conclude(t.Context(), passed, errors.New("not healed")), "not healed")

	inconclusive := checker.Check(history.History{}, nil)
	for want, run := range map[string]report.Run{
		"no scenario was run":         runOf(report.Scenario{Skipped: "needs 5 nodes"}),
		"a: no effect":                runOf(report.Scenario{Name: "a", Error: "no effect"}),
		"a: No message was published": runOf(report.Scenario{Name: "a", Verdict: inconclusive}),
		"memory grows":                {Scenarios: passed.Scenarios, Problems: []string{"memory grows"}},
	} {
		err := conclude(t.Context(), run, nil)
		require.ErrorIs(t, err, ErrFailed)
		require.ErrorContains(t, err, want)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	assert.ErrorIs(t, conclude(ctx, passed, errors.New("ended early")), context.Canceled)
}

func TestOutputsNeedTheirSecrets(t *testing.T) {
	const hidden = `{"amqpUrls": "[secret]", "nodes": [{}], "password": "[secret]", "users": "[secret]"}`
	_, err := DecodeOutputs(strings.NewReader(hidden))
	require.ErrorContains(t, err, "--show-secrets")

	outputs, err := AutomationOutputs(auto.OutputMap{
		"nodes":    {Value: []any{map[string]any{"name": "rabbit1"}}},
		"password": {Value: "s3cret", Secret: true},
	})
	require.NoError(t, err)
	assert.Equal(t, []topology.NodeOutput{{Name: "rabbit1"}}, outputs.Nodes)
	assert.Equal(t, "s3cret", outputs.Password)
}

func TestSlowerFailureDetectionExtendsOnlyTheLimitsThatDependOnIt(t *testing.T) {
	(&enginetest.Fake{}).Start(t)
	faults := faultsNamed(t, "leader-partitioned", "leader-killed")
	for detection, want := range map[topology.FailureDetection]time.Duration{
		topology.DetectFast:    20 * time.Second,
		topology.DetectRelaxed: 40 * time.Second,
		topology.DetectStock:   90 * time.Second,
	} {
		_, suite, err := Options{}.newSuite(enginetest.Open(t, topology.Config{FailureDetection: detection}))
		require.NoError(t, err)
		assert.Equal(t, want, faults[0].Expect.ScaledTo(suite.Runner.Speed).MaxOutage[""])
		assert.Equal(t, 5*time.Second, faults[1].Expect.ScaledTo(suite.Runner.Speed).MaxOutage[""])
	}
}

func TestApplicationsRunBesideTheDefaultWorkload(t *testing.T) {
	fast := topology.Outputs{FailureDetection: topology.DetectFast}
	assert.True(t, Options{}.runsApplications(fast))
	assert.True(t, Options{Set: All, Workload: "quorum"}.runsApplications(fast))
	assert.False(t, Options{Workload: "many-queues"}.runsApplications(fast))
	assert.False(t, Options{Overlap: new(1)}.runsApplications(fast))
	assert.False(t, Options{}.runsApplications(topology.Outputs{FailureDetection: topology.DetectStock}))
}
