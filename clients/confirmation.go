package clients

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Confirmation is the future outcome of a message that was published with [Producer.PublishAsync].
type Confirmation struct{ msg pendingMessage }

// MessageID returns the ID of the message, which was either set by the caller or generated.
func (c *Confirmation) MessageID() string { return c.msg.MessageId }

// Done returns a channel that is closed when the outcome is known.
func (c *Confirmation) Done() <-chan struct{} { return c.msg.done }

// errNoOutcome is returned for a message that is still in flight.
var errNoOutcome = fmt.Errorf("%w: no outcome yet", ErrUnconfirmed)

// Err returns nil if the message was confirmed, and a [*PublishError] if it failed. Until Done is closed,
// it returns a different error that matches [ErrUnconfirmed].
func (c *Confirmation) Err() error {
	select {
	case <-c.msg.done:
		return c.msg.err
	default:
		return errNoOutcome
	}
}

// Wait waits for the outcome and returns it. If ctx is done first, Wait returns an error that matches both
// [ErrUnconfirmed] and the context's error, and the message remains in flight.
func (c *Confirmation) Wait(ctx context.Context) error {
	select {
	case <-c.msg.done:
	case <-ctx.Done():
	}
	err := c.Err() // the outcome may be known although ctx is done
	if errors.Is(err, errNoOutcome) {
		return fmt.Errorf("%w: %w", err, ctx.Err())
	}
	return err
}

// Latency returns the time from the call to PublishAsync until the outcome was known, including any time
// spent reconnecting, blocked or republishing. It returns 0 until Done is closed.
func (c *Confirmation) Latency() time.Duration {
	select {
	case <-c.msg.done:
		return c.msg.latency
	default:
		return 0
	}
}

// pendingMessage is a message that the producer has accepted, and the state of the attempts to publish it.
type pendingMessage struct {
	// The producer sets the fields from outgoing to callerWaits, and creates the channel done, before it
	// passes the message to the confirmTracker.
	outgoing
	propertiesSize int             // the size of the properties, in bytes
	acceptedAt     time.Time       // when the application called Publish or PublishAsync
	deadline       time.Time       // when the publish timeout expires
	ctx            context.Context // the producer gives up on the message when ctx is done
	hook           func(error)     // called with the outcome; may be nil
	callerWaits    bool            // whether the caller is waiting in Publish

	done chan struct{} // closed by the producer when the outcome is known

	// err and latency describe the outcome. They are set before done is closed.
	err     error
	latency time.Duration

	attempts int // the number of times that the message was sent
	// maybeStored is true if any attempt was neither acked nor nacked, so the message may be in the queue.
	maybeStored bool

	// confirm is amqp091-go's confirmation for the latest attempt. It is nil until the message has been
	// written. If the producer gives up on a message in flight, the message stays in the tracker until this
	// confirmation completes.
	confirm *amqp.DeferredConfirmation

	phase phase
	links [listKinds]listLinks // the message's positions in the tracker's lists
	nacks int                  // the number of times the message was nacked
	// suspect is true if the message was in flight when the broker raised a channel exception, and may
	// therefore have caused that exception.
	suspect bool
	timer   *time.Timer // triggers the retry in phaseDelayed

	// These fields describe the latest attempt.
	sentAt        time.Time     // when the write finished, or when it started if confirm is nil
	writeDuration time.Duration // how long the write took
}

// outgoing contains the data that is written to the broker.
type outgoing struct {
	destination
	mandatory bool
	amqp.Publishing
}

// destination is the exchange and routing key of a message.
type destination struct{ exchange, routingKey string }

// phase is the stage that a message has reached in the producer.
type phase int

const (
	phaseQueued  phase = iota // waiting to be sent
	phaseHeld                 // held back after a reconnect until a message to the same destination is confirmed
	phaseSent                 // being written, or written and waiting for a confirm
	phaseDelayed              // nacked, and waiting to be retried
	phaseSettled              // the outcome is known
)

// checkExpired returns the context's error if the message's context is done, timeoutErr if its deadline has
// passed, and nil otherwise.
func (m *pendingMessage) checkExpired(now time.Time, timeoutErr error) error {
	if err := m.ctx.Err(); err != nil {
		return err
	}
	if !now.Before(m.deadline) {
		return timeoutErr
	}
	return nil
}
