package scenario

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/report"
	"warren/verify/traffic"
)

// twoFaultPlan returns a scenario whose plan (its schedule of faults) consists of two overlapping faults,
// "first" and "second", which are injected by the given functions. The tests run the scenario on a fakeEnv,
// which stands in for the cluster and its traffic.
func twoFaultPlan(injections map[string]func() (*fault.Injection, error)) Scenario {
	s := FromSchedule("overlap", Schedule{
		{Fault: "first", From: 0, To: 60 * time.Millisecond},
		{Fault: "second", From: 20 * time.Millisecond, To: 40 * time.Millisecond},
	})
	s.Plan.Find = func(name string) (fault.Fault, error) {
		inject := func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error) {
			return injections[name]()
		}
		return fault.Fault{Inject: inject}, nil
	}
	return s
}

// injecting returns an inject function for twoFaultPlan that succeeds with the given fake injection.
func injecting(i *fakeInjection) func() (*fault.Injection, error) {
	return func() (*fault.Injection, error) { return i.injection(), nil }
}

func TestFaultsOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env, first, second := &fakeEnv{}, &fakeInjection{}, &fakeInjection{}
		result, h := fastRunner(env).Run(t.Context(), twoFaultPlan(map[string]func() (*fault.Injection, error){
			"first": injecting(first), "second": injecting(second)}))
		require.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
		assert.Equal(t, 1, first.healCount)
		assert.Equal(t, 1, second.healCount)
		assert.True(t, h.Overlapping)
		require.Len(t, h.Faults, 2)
		assert.Less(t, h.Faults[1].Started, h.Faults[0].Healing, "the second fault starts before the first ends")
		assert.Less(t, h.Faults[1].Healed, h.Faults[0].Healed)
		assert.ElementsMatch(t, []string{"first: broke it", "second: broke it"}, result.Injected)
	})
}

func TestAFaultThatIsSlowToInjectStaysAsLongAsPlanned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := func() (*fault.Injection, error) {
			<-time.After(100 * time.Millisecond)
			return new(fakeInjection).injection(), nil
		}
		_, h := fastRunner(&fakeEnv{}).Run(t.Context(), twoFaultPlan(map[string]func() (*fault.Injection, error){
			"first": slow, "second": injecting(&fakeInjection{})}))
		require.Len(t, h.Faults, 2)
		// "first" is planned to last 60 ms. The 100 ms that its injection takes must not be deducted from that.
		assert.Equal(t, 60*time.Millisecond, h.Faults[0].Healing-h.Faults[0].Injected)
	})
}

func TestHealingNoteIsReported(t *testing.T) {
	injection := &fault.Injection{Description: "cut rabbit1 off", HealingNote: "it ended before it was healed",
		Undo: func(context.Context) error { return nil }}
	single := fakeFault("first", nil, nil)
	single.Inject = func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error) {
		return injection, nil
	}
	overlapping := twoFaultPlan(map[string]func() (*fault.Injection, error){
		"first": func() (*fault.Injection, error) { return injection, nil }, "second": injecting(&fakeInjection{})})
	for want, s := range map[string]Scenario{
		"it ended before it was healed":        Single(single, shortHold),
		"first: it ended before it was healed": overlapping,
	} {
		result, _ := fastRunner(&fakeEnv{}).Run(t.Context(), s)
		assert.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
		assert.Contains(t, result.Injected, want)
	}
}

func TestOverlappingFaultWithoutEffectIsReported(t *testing.T) {
	failing := func() (*fault.Injection, error) { return nil, errors.New("rabbit2 is down") }
	first := &fakeInjection{}
	result, _ :=
		fastRunner(&fakeEnv{}).Run(t.Context(), twoFaultPlan(map[string]func() (*fault.Injection, error){
			"first": injecting(first), "second": failing}))
	require.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
	assert.Contains(t, result.Injected, "second: did not take effect: rabbit2 is down")

	result, _ =
		fastRunner(&fakeEnv{}).Run(t.Context(), twoFaultPlan(map[string]func() (*fault.Injection, error){
			"first": failing, "second": failing}))
	assert.Equal(t, report.Failed, result.Status())
	assert.Contains(t, result.Error, "none of the faults took effect")
}

// In a plan, a fault that cannot be injected does not normally fail the scenario. It does fail the scenario
// if the attempt left changes behind that could not be undone.
func TestOverlappingFaultWithoutEffectMustBeHealed(t *testing.T) {
	env := &fakeEnv{}
	result, h := fastRunner(env).Run(t.Context(), twoFaultPlan(map[string]func() (*fault.Injection, error){
		"first": injecting(&fakeInjection{}),
		"second": func() (*fault.Injection, error) {
			return nil, fmt.Errorf("rabbit2 is down: %w: stuck", fault.ErrNotHealed)
		}}))
	assert.Equal(t, report.Failed, result.Status())
	assert.Contains(t, result.Error, "injecting second: rabbit2 is down")
	assert.Equal(t, 1, env.callCount("heal all"))
	require.Len(t, h.Faults, 2)
	assert.Zero(t, h.Faults[1].Healed)
}

func TestOverlappingFaultThatDoesNotHealHealsAll(t *testing.T) {
	env, first := &fakeEnv{}, &fakeInjection{}
	result, _ := fastRunner(env).Run(t.Context(), twoFaultPlan(map[string]func() (*fault.Injection, error){
		"first": injecting(first), "second": injecting(&fakeInjection{healErr: errors.New("stuck")})}))
	assert.Equal(t, report.Failed, result.Status())
	assert.Contains(t, result.Error, `healing second: undoing "broke it": stuck`)
	assert.Equal(t, 1, first.healCount)
	assert.Equal(t, 1, env.callCount("heal all"))
}

// A fault whose injection was interrupted may still take effect after it was healed, so all faults are
// healed once more.
func TestInterruptHealsOverlappingFaults(t *testing.T) {
	for _, injectErr := range []error{nil, errors.New("interrupted while rabbit2 was killed")} {
		ctx, interrupt := context.WithCancel(t.Context())
		env, first := &fakeEnv{}, &fakeInjection{}
		result, _ := fastRunner(env).Run(ctx, twoFaultPlan(map[string]func() (*fault.Injection, error){
			"first": injecting(first),
			"second": func() (*fault.Injection, error) {
				interrupt()
				return new(fakeInjection).injection(), injectErr
			}}))
		assert.Equal(t, "interrupted: context canceled", result.Error)
		assert.Equal(t, 1, first.healCount)
		assert.Equal(t, 1, env.callCount("heal all"))
	}
}

// When a plan fails, the suite shrinks it by rerunning subsets of its faults. A plan that fails because of
// one fault is shrunk to that fault.
func TestSuiteShrinksAPlanThatFails(t *testing.T) {
	failing := twoFaultPlan(map[string]func() (*fault.Injection, error){
		"first":  injecting(&fakeInjection{}),
		"second": injecting(&fakeInjection{healErr: errors.New("stuck")}),
	})
	for _, shrink := range []bool{false, true} {
		suite := Suite{Runner: fastRunner(&fakeEnv{}), Dir: t.TempDir(), Shrink: shrink}
		run, err := suite.RunAll(t.Context(), slices.Values([]Scenario{failing}))
		require.NoError(t, err)
		require.Len(t, run.Scenarios, 1)
		require.Equal(t, report.Failed, run.Scenarios[0].Status())
		if shrink {
			// The times are rounded to 100 ms, so the 20 ms of "second" appear as "0s to 0s".
			assert.Equal(t, "1 of 2 faults still fail (2 attempts): 0s to 0s: second", run.Scenarios[0].MinimalFailure)
		} else {
			assert.Empty(t, run.Scenarios[0].MinimalFailure)
		}
	}
}

// Only "second" causes the original failure. The subset that contains only "first" fails too, because none
// of its faults takes effect, but that is a different failure and must not be reported.
func TestShrinkIgnoresDifferentFailures(t *testing.T) {
	failing := twoFaultPlan(map[string]func() (*fault.Injection, error){
		"first":  func() (*fault.Injection, error) { return nil, errors.New("rabbit2 is down") },
		"second": injecting(&fakeInjection{healErr: errors.New("stuck")}),
	})
	run, err := Suite{Runner: fastRunner(&fakeEnv{}), Dir: t.TempDir(), Shrink: true}.RunAll(t.Context(),
		slices.Values([]Scenario{failing}))
	require.NoError(t, err)
	assert.Equal(t, "1 of 2 faults still fail (2 attempts): 0s to 0s: second", run.Scenarios[0].MinimalFailure)
}

// If the cluster has not recovered, every subset of the plan fails, so no fault can be blamed.
func TestNoFaultIsBlamedInAClusterThatDoesNotRecover(t *testing.T) {
	// The environment loses a message, which fails the plan, and is unhealthy from its second health check on.
	env := &fakeEnv{healthErr: errors.New("rabbit2 is not running"), dropsFirst: true}
	run, err := Suite{Runner: fastRunner(env), Dir: t.TempDir(), Shrink: true}.RunAll(t.Context(),
		slices.Values([]Scenario{twoFaultPlan(map[string]func() (*fault.Injection, error){
			"first": injecting(&fakeInjection{}), "second": injecting(&fakeInjection{})})}))
	require.NoError(t, err)
	assert.Contains(t, run.Scenarios[0].MinimalFailure, "2 of 2 faults still fail (1 attempts)")
	assert.Contains(t, run.Scenarios[0].MinimalFailure,
		"shrinking stopped early: the cluster was not healthy before the fault: rabbit2 is not running")
}

// A plan depends on which faults are available, which is checked by querying the Docker engine. A request
// that fails once must be retried, so that the same seed still gives the same plan.
func TestSameSeedSamePlanOnABusyEngine(t *testing.T) {
	var plans []string
	for _, failedRequests := range []int32{0, 1} {
		var requests atomic.Int32
		engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
			"GET /images/": func(w http.ResponseWriter, r *http.Request) {
				if requests.Add(1) <= failedRequests {
					w.WriteHeader(http.StatusInternalServerError)
				}
				enginetest.RespondJSON("{}")(w, r)
			},
		}}
		engine.Start(t)
		env := StackEnv{Cluster: enginetest.Open(t, topology.Config{})}
		// The plan impairs at most two nodes at once, lasts five minutes, and has the seed 9.
		s, err := Overlapping(t.Context(), env, 2, 5*time.Minute, 9)
		require.NoError(t, err)
		plans = append(plans, s.Plan.String())
	}
	assert.Equal(t, plans[0], plans[1])
}

func TestReportIncludesReplayCommand(t *testing.T) {
	var engine enginetest.Fake
	engine.Start(t)
	env := StackEnv{
		Cluster: enginetest.Open(t, topology.Config{}), Traffic: traffic.Config{Rate: 50, Size: 1024}}
	generated, err := Overlapping(t.Context(), env, 2, 5*time.Minute, 9)
	require.NoError(t, err)
	// Run fake faults instead of the generated plan, but keep that plan's replay command.
	s := twoFaultPlan(map[string]func() (*fault.Injection, error){
		"first": injecting(&fakeInjection{}), "second": injecting(&fakeInjection{})})
	s.Plan.ReplayCommand = generated.Plan.ReplayCommand
	result, _ := fastRunner(&fakeEnv{}).Run(t.Context(), s)
	assert.Contains(t, result.Description, "To repeat this plan, run "+
		"`warren verify --stack test --overlap 2 --duration 5m0s --seed 9 --rate 50 --size 1024 "+
		"--workload quorum`.")

	env.Queue.Count = 250
	generated, err = Overlapping(t.Context(), env, 2, 5*time.Minute, 9)
	require.NoError(t, err)
	assert.Contains(t, generated.Plan.ReplayCommand, "--queues 250")
}

// Faults in the same Overlap.Group need the same resource. They never overlap, even if healing one of them
// takes longer than planned.
func TestFaultsOfAGroupWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var log []string
		note := func(text string) {
			mu.Lock()
			defer mu.Unlock()
			log = append(log, text)
		}
		s := FromSchedule("overlap", Schedule{
			{Fault: "first", From: 0, To: 20 * time.Millisecond},
			{Fault: "second", From: 30 * time.Millisecond, To: 60 * time.Millisecond},
		})
		s.Plan.Find = func(name string) (fault.Fault, error) {
			return fault.Fault{
				Overlap: fault.Overlap{Group: "network"},
				Inject: func(context.Context, *cluster.Cluster, fault.Target) (*fault.Injection, error) {
					note("injected " + name)
					return &fault.Injection{Undo: func(context.Context) error {
						time.Sleep(time.Second)
						note("healed " + name)
						return nil
					}}, nil
				},
			}, nil
		}
		result, _ := fastRunner(&fakeEnv{}).Run(t.Context(), s)
		require.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
		assert.Equal(t, []string{"injected first", "healed first", "injected second", "healed second"}, log)
	})
}

// fakeNode accepts TCP connections. It responds like an AMQP server only while serves is true.
type fakeNode struct {
	topology.NodeOutput
	serves atomic.Bool
}

func startFakeNode(t *testing.T, name string) *fakeNode {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	n := &fakeNode{NodeOutput: topology.NodeOutput{Name: name, AMQPPort: listener.Addr().(*net.TCPAddr).Port}}
	n.serves.Store(true)
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			if n.serves.Load() {
				// Read the client's 8-byte protocol header.
				_, _ = client.Read(make([]byte, 8))
				_, _ = client.Write([]byte{1}) // the frame type of Connection.Start
			}
			_ = client.Close()
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		accepting.Wait()
	})
	return n
}

// A node that takes longer to boot than the plan assumes still counts as impaired. With MaxImpaired 1, the
// fault on rabbit2 must wait until rabbit1 serves clients again. With MaxImpaired 2, it must not wait.
func TestNodeIsImpairedUntilItServes(t *testing.T) {
	first, second := startFakeNode(t, "rabbit1"), startFakeNode(t, "rabbit2")
	c, err := cluster.Open(topology.Outputs{ManagementURL: "http://127.0.0.1:15671",
		Nodes: []topology.NodeOutput{first.NodeOutput, second.NodeOutput}})
	require.NoError(t, err)
	defer c.Close()
	for maxImpaired, wantServing := range map[int]bool{1: true, 2: false} {
		s := FromSchedule("overlap", Schedule{
			{Fault: "killed", Node: "rabbit1", From: 0, To: 20 * time.Millisecond},
			{Fault: "killed", Node: "rabbit2", From: 40 * time.Millisecond, To: 60 * time.Millisecond},
		})
		s.Plan.MaxImpaired = maxImpaired
		s.Plan.Find = func(string) (fault.Fault, error) {
			return fault.Fault{Inject: func(_ context.Context, _ *cluster.Cluster, target fault.Target) (
				*fault.Injection, error) {
				if target.Node.Name == "rabbit1" {
					first.serves.Store(false)
					// rabbit1 takes a second to serve clients again, although its fault is healed after 20 ms.
					time.AfterFunc(time.Second, func() { first.serves.Store(true) })
				} else {
					assert.Equal(t, wantServing, first.serves.Load(),
						"whether rabbit1 serves, with MaxImpaired %d", maxImpaired)
				}
				return new(fakeInjection).injection(), nil
			}}, nil
		}
		runner := fastRunner(&fakeEnv{})
		runner.Cluster = c
		result, _ := runner.Run(t.Context(), s)
		require.Equal(t, report.Passed, result.Status(), "%v", result.Failures())
		assert.Len(t, result.Injected, 2)
	}
}
