package doctor

import (
	"context"
	"fmt"
	"slices"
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
// without progress, or immediately if it finds a problem of one of the fatalKinds.
func WaitRecovered(
	ctx context.Context, c *cluster.Cluster, stallTimeout time.Duration, fatalKinds ...Kind,
) error {
	return wait.WhileProgressing(ctx, stallTimeout, observeInterval, healthyClusterGoal,
		checkHealth(c, fatalKinds...))
}

// healthyClusterGoal describes, for error messages, what is being waited for.
const healthyClusterGoal = "a healthy cluster"

// checkHealth returns a check that fails with the cluster's current problems. With many queues, an
// observation can use seconds of CPU time that the cluster needs for its recovery. Once the check has seen
// at least manyQueues queues, it therefore pauses before each observation, for twice the duration of the
// previous one.
func checkHealth(c *cluster.Cluster, fatalKinds ...Kind) func(context.Context) error {
	const manyQueues = 500
	var pause time.Duration
	queueCount := 0
	return func(ctx context.Context) error {
		_ = wait.Sleep(ctx, pause) // If ctx is done, observeStatus reports it.
		start := time.Now()
		// Setting withPublishers to false skips counting the publishing channels, which is expensive.
		status, err := observeStatus(ctx, c, observe.Quick, false)
		queueCount = max(queueCount, len(status.Queues))
		if queueCount >= manyQueues {
			pause = 2 * time.Since(start)
		}
		if err != nil || status.ClusterHealthy() {
			return err
		}
		return newCheckError(status.clusterProblems(), fatalKinds)
	}
}

// newCheckError returns the error for a check that found problems. The error aborts the wait if a problem
// has one of the fatalKinds.
func newCheckError(problems []Problem, fatalKinds []Kind) error {
	err := &UnhealthyError{problems}
	if slices.ContainsFunc(problems, func(p Problem) bool { return slices.Contains(fatalKinds, p.Kind) }) {
		return wait.Abort(err)
	}
	// Any change in the number of failures of each kind counts as progress.
	failures := map[Kind]int{}
	for _, p := range problems {
		if p.Severity == Failure {
			failures[p.Kind]++
		}
	}
	return wait.AtStage(fmt.Sprint(failures), err)
}
