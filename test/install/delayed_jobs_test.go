//go:build cluster

package install

import (
	"context"
	"fmt"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/test/usertest"
)

// checkDelayedJobs schedules jobs in the same way as Symfony Messenger and Laravel. Before each publish,
// these frameworks declare an expiring delay queue without specifying its type. If the stack created it as
// a quorum queue, the queue would expire while it still contained jobs.
func checkDelayedJobs(u *usertest.User) {
	const jobs = 60
	connection, err := amqp.Dial(strings.TrimSpace(u.Run("warren", "output", "amqpUrl")))
	require.NoError(u.T, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(u.T, err)
	require.NoError(u.T, channel.Confirm(false))
	declare := func(name string, arguments amqp.Table) amqp.Queue {
		queue, err := channel.QueueDeclare(name, true, false, false, false, arguments)
		require.NoError(u.T, err)
		return queue
	}
	// Each job waits for 3 s. The queue expires 13 s after its last use, and publishing takes 30 s. A queue
	// for which redeclaring does not count as a use would therefore expire in the middle of the test.
	delay := amqp.Table{
		"x-message-ttl": 3000, "x-expires": 13000,
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs",
	}
	declare("jobs", nil)
	pace := time.NewTicker(500 * time.Millisecond)
	defer pace.Stop()
	for range jobs {
		declare("delay", delay)
		confirm, err := channel.PublishWithDeferredConfirm("", "delay", false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent})
		require.NoError(u.T, err)
		require.True(u.T, confirm.Wait())
		<-pace.C
	}
	require.NoError(u.T, wait.Within(u.T.Context(), time.Minute, 200*time.Millisecond, "the delayed jobs",
		func(context.Context) error {
			if arrived := declare("jobs", nil).Messages; arrived != jobs {
				return fmt.Errorf("%d of %d have arrived", arrived, jobs)
			}
			return nil
		}))

	// If an application explicitly declares such a queue as a quorum queue, `warren doctor` must warn about
	// it.
	delay["x-queue-type"] = "quorum"
	delay["x-expires"] = 600_000
	declare("unsafe", delay)
	diagnosis, _ := u.Try("warren", "doctor") // The exit status depends on other findings.
	assert.Contains(u.T, diagnosis,
		"unsafe: is a quorum queue that can expire while it contains delayed messages")
	// Without --yes, a backup must refuse to stop the classic queue that the delayed jobs are sent to.
	question, err := u.Try("warren", "backup", "asked.warren")
	require.Error(u.T, err, question)
	assert.Regexp(u.T, `miss what is sent to them meanwhile: .*"jobs"`, question)
	for _, queue := range []string{"unsafe", "delay", "jobs"} {
		_, err := channel.QueueDelete(queue, false, false, false)
		require.NoError(u.T, err)
	}
}
