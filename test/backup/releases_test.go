//go:build cluster

package backup

import (
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"

	"warren/test/usertest"
)

const (
	// secondRelease is the commit of Warren's second release.
	secondRelease = "8037ff46"
	// upgradesVariable lists RabbitMQ images, separated by spaces, to which a stack is upgraded in turn.
	upgradesVariable = "WARREN_TEST_UPGRADES"
)

// A stack of the second release gets the current Warren, and then each of the newer RabbitMQ images. An
// archive from before all that is finally restored on the last image.
//
//cluster:long
func TestUpgradesOfWarrenAndRabbitMQ(t *testing.T) {
	const backlog = 2000
	u := usertest.New(t)
	installCurrent := installRelease(t, u, secondRelease)
	s := deployBackupFixture(t, u, 3)

	// A consumer rejects every message of "retried", which returns to that queue a second later.
	s.declare(0, "retried", deadLettersAtLeastOnceTo("waiting"))
	waiting := deadLettersAtLeastOnceTo("retried")
	waiting["x-message-ttl"] = 1000
	s.declare(0, "waiting", waiting)
	s.declare(1, "invoices", classicArguments)
	s.declare(0, "stream", streamArguments)
	queues := []string{"orders", "invoices", "stream", "retried"}
	archived, l := newLedger(t), newLedger(t)
	for _, queue := range queues {
		s.fill(archived, 0, queue, backlog)
	}
	s.Run(s.archiveCommand("backup", "old", "--yes")...)
	l.sent.Store(archived.sent.Load())

	stops := []func(){s.repeatInBackground(50*time.Millisecond, func(channel *amqp.Channel) error {
		d, found, err := channel.Get("retried", false)
		if !found {
			return err
		}
		return discard(d)
	})}
	for _, queue := range queues {
		stops = append(stops, s.repeatInBackground(100*time.Millisecond, func(channel *amqp.Channel) error {
			return l.publish(channel, "", queue, 1, 100)
		}))
	}

	installCurrent()
	t.Log(s.Run("warren", "up"))
	for image := range strings.FieldsSeq(os.Getenv(upgradesVariable)) {
		s.Run("warren", "pulumi", "config", "set", "warren:image", image)
		t.Log(s.Run("warren", "up"))
	}
	for _, stop := range stops {
		stop()
	}
	s.Run("warren", "up", "--", "--expect-no-changes")
	s.connect()
	s.waitHealthy()
	assert.Empty(t, s.c.Outputs().SelfTest.Failures)
	s.awaitCount("waiting", 0)
	found := map[string]bool{}
	assert.Zero(t, s.drainAndCheck(l, func(d amqp.Delivery) { found[d.MessageId] = true }, queues...).Lost.Count)
	for id := range backlog * len(queues) {
		assert.True(t, found[strconv.Itoa(id+1)], "message %d of the backlog", id+1)
	}

	s.Run("warren", "down")
	outcomes := s.outcomes(s.archiveCommand("restore", "old")...)
	for _, queue := range queues {
		assert.Equal(t, outcome{saved: backlog, restored: backlog}, outcomes[queue], queue)
	}
	version := s.c.Outputs().SelfTest.RabbitMQ
	s.checkRestored(archived, queues...)
	assert.Equal(t, version, s.c.Outputs().SelfTest.RabbitMQ, "the archive must be restored on the last image")
	t.Log("the stack runs RabbitMQ", version)
}

func deadLettersAtLeastOnceTo(queue string) amqp.Table {
	arguments := deadLettersTo(queue)
	arguments["x-dead-letter-strategy"], arguments["x-overflow"] = "at-least-once", "reject-publish"
	return arguments
}
