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

// observeEvery is how often a wait looks. Observing costs each node a few requests and one small process.
const observeEvery = time.Second

// UnhealthyError says what is wrong with a cluster that did not become healthy in time.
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

// WaitHealthy returns when the cluster itself works, see [Status.Serves]. If ctx ends first, the error wraps
// an UnhealthyError with the last problems seen.
func WaitHealthy(ctx context.Context, c *cluster.Cluster) error {
	return wait.Until(ctx, observeEvery, healthyCluster, checkHealth(c))
}

// WaitRecovered is WaitHealthy for machines of any speed. It gives up when it has seen nothing new for stall,
// and at once at a problem of a hopeless kind.
func WaitRecovered(ctx context.Context, c *cluster.Cluster, stall time.Duration, hopeless ...Kind) error {
	return wait.Progress(ctx, stall, observeEvery, healthyCluster, checkHealth(c, hopeless...))
}

const healthyCluster = "a healthy cluster"

// checkHealth returns a check that fails with what is wrong. With thousands of queues, a look takes seconds
// of the processors that the cluster needs to recover. So it then rests for twice as long as it has looked.
func checkHealth(c *cluster.Cluster, hopeless ...Kind) func(context.Context) error {
	const many = 500
	var rest time.Duration
	queues := 0
	return func(ctx context.Context) error {
		_ = wait.Sleep(ctx, rest) // the end of ctx is seen below
		began := time.Now()
		status, err := observeStatus(ctx, c, observe.Quick, false)
		if queues = max(queues, len(status.Queues)); queues >= many {
			rest = 2 * time.Since(began)
		}
		if err != nil || status.Serves() {
			return err
		}
		return unhealthy(status.clusterProblems(), hopeless)
	}
}

// unhealthy is the error of a check that found problems. One of a hopeless kind ends the wait.
func unhealthy(problems []Problem, hopeless []Kind) error {
	err := &UnhealthyError{problems}
	if slices.ContainsFunc(problems, func(p Problem) bool { return slices.Contains(hopeless, p.Kind) }) {
		return wait.Abort(err)
	}
	// The cluster gets further when it has other failures, or fewer of a kind.
	failures := map[Kind]int{}
	for _, p := range problems {
		if p.Severity == Failure {
			failures[p.Kind]++
		}
	}
	return wait.At(fmt.Sprint(failures), err)
}
