package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
	"warren/verify/traffic"
)

// A fault that takes down a majority of one queue's replicas must do the same to the other queues. With
// RabbitMQ's default of three replicas, some queues would keep their majority in a five-node cluster.
func TestQuorumQueuesHaveAReplicaOnEachNode(t *testing.T) {
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: "http://127.0.0.1:15671", Nodes: make([]topology.NodeOutput, 5),
	})
	require.NoError(t, err)
	defer c.Close()
	env := StackEnv{Cluster: c, Queue: traffic.Queue{Type: topology.QuorumQueue, DeadLetters: true}}
	// The family consists of the main queue, the queue whose messages are not consumed until the end of the
	// run, and the dead-letter queue.
	family := env.queue("x").Family()
	require.Len(t, family, 3)
	for _, q := range family {
		assert.Equal(t, 5, q.DeclareArguments()["x-quorum-initial-group-size"], q.Name)
	}
	assert.Equal(t, "a quorum queue with 5 replicas", NewRun(env, 0).Queue)

	env.Queue = traffic.Queue{Type: topology.ClassicQueue}
	assert.NotContains(t, env.queue("x").DeclareArguments(), "x-quorum-initial-group-size")
}

func TestUnreachableHostDoesNotPreventHealingOthers(t *testing.T) {
	var engine enginetest.Fake
	// Only the engine of the first host, h1, is reachable.
	c := enginetest.Open(t, topology.Config{Hosts: enginetest.Hosts(engine.Start(t))})
	require.Error(t, StackEnv{Cluster: c}.HealAll(t.Context()))
	require.Equal(t, "h1", c.Nodes()[0].Host)
	assert.Contains(t, engine.Requests(), "POST /containers/"+c.Nodes()[0].Container+"/start")
}

// slowEnv is a fake Environment whose HealAll takes three minutes. That is
// longer than Heal's stall timeout, the one minute after which Heal gives up if the error has not changed.
// If HealAll is canceled, it reports that the nodes were left down.
type slowEnv struct {
	fakeEnv
	attemptsNeeded int // the number of attempts until healing succeeds
}

func (r *slowEnv) HealAll(ctx context.Context) error {
	if err := wait.Sleep(ctx, 3*time.Minute); err != nil {
		return fmt.Errorf("all nodes are dead: %w", err)
	}
	if err := r.fakeEnv.HealAll(ctx); err != nil || r.callCount("heal all") >= r.attemptsNeeded {
		return err
	}
	return errors.New("the engine does not respond")
}

// On a slow machine, it takes minutes to take nodes off their faulty disks and start them. The stall
// timeout must not cancel an attempt to heal that is in progress.
func TestHealingAllIsNotCutShort(t *testing.T) {
	for attemptsNeeded, wantHealed := range map[int]bool{1: true, 2: true, 10: false} {
		synctest.Test(t, func(t *testing.T) {
			env := &slowEnv{attemptsNeeded: attemptsNeeded}
			err := fastRunner(env).healAll(t.Context())
			if wantHealed {
				assert.NoError(t, err)
			} else {
				assert.ErrorContains(t, err, "the engine does not respond")
			}
			// There are at most two attempts, because the second one alone outlasts the stall timeout.
			assert.Equal(t, min(attemptsNeeded, 2), env.callCount("heal all"),
				"healing gives up when the same error persists for a minute")
		})
	}
}

// The first attempt to heal can fail because the engine is still stopping a node at the request of a run
// that was killed. The suite must retry, rather than refuse to start.
func TestASuiteStartsIfHealingFailsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		suite := Suite{Runner: fastRunner(&slowEnv{attemptsNeeded: 2}), Dir: t.TempDir()}
		_, err := suite.RunAll(t.Context(), slices.Values([]Scenario{}))
		assert.NoError(t, err)
	})
}

// interruptedEnv triggers an interrupt during the call to HealAll whose number is interruptAtCall, counting
// from 1.
type interruptedEnv struct {
	fakeEnv
	interruptAtCall int
	interrupt       context.CancelFunc
}

func (r *interruptedEnv) HealAll(ctx context.Context) error {
	if r.callCount("heal all")+1 == r.interruptAtCall {
		r.interrupt()
	}
	return r.fakeEnv.HealAll(ctx)
}

// Healing the faults of an earlier run or scenario may kill and restart all nodes, so it must not be
// interrupted.
func TestInterruptDoesNotCancelHealing(t *testing.T) {
	broken := Single(fakeFault("broken", nil, errors.New("no effect")), shortHold)
	next := Single(fakeFault("next", &fakeInjection{}, nil), shortHold)
	// The key is the call to HealAll during which the interrupt arrives. Call 1 is at the start of the run,
	// call 2 is within the failed scenario, call 3 is before the next scenario, and call 4 is at the end of
	// the run.
	for n, test := range map[int]struct {
		wantErr      string
		scenariosRun int
		healCalls    int
	}{
		1: {"the run ended before its first scenario: context canceled", 0, 1},
		3: {"", 1, 4},
	} {
		ctx, interrupt := context.WithCancel(t.Context())
		env := &interruptedEnv{interruptAtCall: n, interrupt: interrupt}
		run, err := Suite{Runner: fastRunner(env), Dir: t.TempDir()}.RunAll(ctx,
			slices.Values([]Scenario{broken, next}))
		if test.wantErr == "" {
			assert.NoError(t, err)
		} else {
			assert.EqualError(t, err, test.wantErr)
		}
		assert.Len(t, run.Scenarios, test.scenariosRun)
		assert.Equal(t, test.healCalls, env.callCount("heal all"))
	}
}

// A fault may kill a node several times and then fail because its effect could not be observed. Messages
// that were lost meanwhile must still be reported.
func TestLossUnderAFaultWithoutEffectIsFound(t *testing.T) {
	for _, healthErr := range []error{nil, errors.New("rabbit2 is not running")} {
		// The fake environment loses the first message. The loss can only be established if the cluster recovers,
		// which it does not if healthErr is set.
		env := &fakeEnv{healthErr: healthErr, dropsFirst: true}
		result, _ := fastRunner(env).Run(t.Context(),
			Single(fakeFault("bit-flipped", nil, errors.New("the bit was not read")), shortHold))
		assert.Contains(t, result.Error, "injecting bit-flipped: the bit was not read")
		if healthErr == nil {
			assert.Equal(t, 1, result.Verdict.Lost.Count)
		} else {
			assert.Zero(t, result.Verdict.Lost.Count)
			assert.Contains(t, result.Error,
				"the cluster did not recover from the failed scenario: rabbit2 is not running")
		}
	}
}
