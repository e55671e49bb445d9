package doctor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"warren/internal/observe"
	"warren/internal/wait"
	"warren/operate/cluster"
)

// observeInterval is the time between observations while waiting. An observation costs each node a few
// requests and one small process.
const observeInterval = time.Second

// UnhealthyError lists the problems of a cluster that did not become healthy in time.
type UnhealthyError struct {
	Problems []Problem
}

func (e *UnhealthyError) Error() string {
	var failures []string
	for _, problem := range e.Problems {
		if problem.Severity == Failure {
			failures = append(failures, problem.String())
		}
	}
	return "the cluster is not healthy: " + strings.Join(failures, "; ")
}

// WaitHealthy waits until [Status.ClusterHealthy] is true. If ctx is done first, the error wraps an
// [UnhealthyError] with the most recent problems.
func WaitHealthy(ctx context.Context, c *cluster.Cluster) error {
	return wait.Until(ctx, observeInterval, healthyClusterGoal, checkHealth(c))
}

// WaitRecovered is like WaitHealthy, but adapts to the speed of the machine. It gives up after stallTimeout
// without progress.
func WaitRecovered(ctx context.Context, c *cluster.Cluster, stallTimeout time.Duration) error {
	return wait.WhileProgressing(ctx, stallTimeout, observeInterval, healthyClusterGoal, checkHealth(c))
}

// healthyClusterGoal describes, for error messages, what is being waited for.
const healthyClusterGoal = "a healthy cluster"

// checkHealth returns a check that fails with the cluster's current problems. With many queues, an
// observation can use seconds of CPU time that the cluster needs for its recovery. Once the check has seen
// at least manyQueues queues, it therefore pauses before each observation, for twice the duration of the
// previous one.
func checkHealth(c *cluster.Cluster) func(context.Context) error {
	const manyQueues = 500
	var pause time.Duration
	queueCount := 0
	return func(ctx context.Context) error {
		_ = wait.Sleep(ctx, pause) // If ctx is done, observeStatus reports it.
		start := time.Now()
		status, err := observeStatus(ctx, c, observe.Quick)
		queueCount = max(queueCount, len(status.Queues))
		if queueCount >= manyQueues {
			pause = 2 * time.Since(start)
		}
		if err != nil || status.ClusterHealthy() {
			return err
		}
		return newCheckError(status.clusterProblems())
	}
}

// newCheckError returns the error for a check that found problems.
func newCheckError(problems []Problem) error {
	// Any change in the number of failures of each kind counts as progress.
	failures := map[Kind]int{}
	for _, p := range problems {
		if p.Severity == Failure {
			failures[p.Kind]++
		}
	}
	return wait.AtStage(fmt.Sprint(failures), &UnhealthyError{problems})
}
