//go:build cluster

package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/test/livestack"
)

// celeryTasks is the number of tasks that each application sends.
const celeryTasks = 30

// TestCelery checks that every task of a real Celery application runs, even though `warren migrate` or
// `warren restore` moved the task's message during its countdown (Celery's delay before a task runs).
//
//cluster:long
func TestCelery(t *testing.T) {
	s := newStack(t)

	t.Run("migrate", func(t *testing.T) {
		old := newOldCluster(t, s, "3.10")
		apps := startCelery(t, s, old.broker, "migrate")
		// The change to accept is the loss of BCC routing keys, which Celery does not use.
		_, err := old.migrate(t, "start", "--accept-changes")
		require.NoError(t, err)
		for _, app := range apps {
			app.stopIdleWorker(t)
		}
		for _, app := range apps {
			app.startWorker(t, s.broker)
		}
		require.NoError(t, wait.WhileProgressing(t.Context(), 2*s.idleTimeout(), 15*time.Second, "the tasks",
			func(context.Context) error {
				// Each run of `migrate start` creates shovels for the queues whose consumers have moved to the stack
				// since the last run.
				_, err := old.migrate(t, "start")
				if err != nil {
					return wait.Abort(err)
				}
				return checkTasksCompleted(t, apps)
			}))
		assert.NoError(t, old.migrateEventually(t, "finish"))
	})

	t.Run("restore", func(t *testing.T) {
		apps := startCelery(t, s, s.broker, "restore")
		// startCelery uses the idle timeout as the tasks' countdown. The test waits until the tasks are due
		// before it restores the backup.
		due := time.Now().Add(s.idleTimeout())
		s.mustRun(t, s.archiveArgs("backup", "--yes")...)
		for _, app := range apps {
			app.stopIdleWorker(t)
		}
		s.destroy(t)
		require.NoError(t, wait.Sleep(t.Context(), time.Until(due)))
		s.mustRun(t, s.archiveArgs("restore")...)
		for _, app := range apps {
			app.startWorker(t, s.broker)
		}
		require.NoError(t, wait.WhileProgressing(t.Context(), s.idleTimeout(), 2*time.Second, "the tasks",
			func(context.Context) error { return checkTasksCompleted(t, apps) }))
	})
}

// celery runs testdata/celery_app.py in containers on the stack's network.
type celery struct {
	stack            *stack
	vhost, queueType string
	// workerID is the ID of the worker's container.
	workerID string
}

// startCelery starts one application with classic queues and one with quorum queues, and sends their tasks
// with a countdown of s.idleTimeout. name is the prefix of their virtual hosts.
func startCelery(t *testing.T, s *stack, b broker, name string) []*celery {
	var apps []*celery
	for _, queueType := range []string{classic, quorum} {
		app := &celery{stack: s, vhost: name + "-" + queueType, queueType: queueType}
		b.addVHost(t, app.vhost)
		app.startWorker(t, b)
		apps = append(apps, app)
	}
	for _, app := range apps {
		app.run(t, b, "--rm", "send", strconv.Itoa(celeryTasks), fmt.Sprint(int(s.idleTimeout().Seconds())))
	}
	return apps
}

// run runs the application with an additional flag for `docker run`, and returns the output.
func (c *celery) run(t *testing.T, b broker, flag string, args ...string) string {
	program, err := os.ReadFile("testdata/celery_app.py")
	require.NoError(t, err)
	url := fmt.Sprintf("amqp://%s:%s@%s/%s", applicationUser, applicationPassword, b.container, c.vhost)
	return docker(t, append([]string{
		"run", flag, "--network", c.stack.outputs.Network, "--env", "URL=" + url,
		"--env", "QUEUE_TYPE=" + c.queueType, "warren/celery:5.5", "python3", "-c", string(program),
	}, args...)...)
}

func (c *celery) startWorker(t *testing.T, b broker) {
	worker := c.run(t, b, "--detach", "worker")
	c.workerID = worker
	livestack.CleanUp(t, func() {
		if t.Failed() {
			log, _ := exec.Command("docker", "logs", "--tail", "40", worker).CombinedOutput()
			t.Logf("Last log lines of the worker in vhost %s:\n%s", c.vhost, log)
		}
		assert.NoError(t, exec.Command("docker", "rm", "--force", worker).Run())
	})
	require.NoError(t, wait.Within(t.Context(), c.stack.idleTimeout(), time.Second, "the worker",
		func(context.Context) error {
			if !strings.Contains(docker(t, "logs", worker), " ready.") {
				return errors.New("the worker is not ready")
			}
			return nil
		}))
}

// stopIdleWorker stops the worker, and requires that it has not run any task yet.
func (c *celery) stopIdleWorker(t *testing.T) {
	docker(t, "stop", c.workerID)
	require.Empty(t, c.completedTasks(t), "the countdown was too short for this machine")
}

// completedTasks returns the numbers of the tasks that the current worker has completed.
func (c *celery) completedTasks(t *testing.T) map[string]bool {
	numbers := map[string]bool{}
	log := docker(t, "logs", c.workerID)
	for _, match := range regexp.MustCompile(`done (\d+)`).FindAllStringSubmatch(log, -1) {
		numbers[match[1]] = true
	}
	return numbers
}

// checkTasksCompleted returns an error unless all tasks have been completed.
func checkTasksCompleted(t *testing.T, apps []*celery) error {
	var errs []error
	total := 0
	for _, app := range apps {
		done := len(app.completedTasks(t))
		total += done
		if done < celeryTasks {
			errs = append(errs, fmt.Errorf("%s has run %d of %d tasks", app.vhost, done, celeryTasks))
		}
	}
	return wait.AtStage(total, errors.Join(errs...))
}
