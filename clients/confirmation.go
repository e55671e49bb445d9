package clients

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Confirmation is the result, to come, of one message published with PublishAsync.
type Confirmation struct{ msg pendingMessage }

// MessageID is the message's id, given or generated.
func (c *Confirmation) MessageID() string { return c.msg.MessageId }

// Done is closed when the outcome is known.
func (c *Confirmation) Done() <-chan struct{} { return c.msg.done }

// errNoOutcome is the error of a message that is still on its way.
var errNoOutcome = fmt.Errorf("%w: no outcome yet", ErrUnconfirmed)

// Err is the outcome: nil for a confirmed message, otherwise a *PublishError. Until Done is closed it is
// another error that matches ErrUnconfirmed.
func (c *Confirmation) Err() error {
	select {
	case <-c.msg.done:
		return c.msg.err
	default:
		return errNoOutcome
	}
}

// Wait waits for the outcome and returns it. If ctx ends first, it returns an error that matches
// ErrUnconfirmed and the error of ctx. The message is then still on its way.
func (c *Confirmation) Wait(ctx context.Context) error {
	select {
	case <-c.msg.done:
	case <-ctx.Done():
	}
	err := c.Err() // the outcome may be known although ctx has ended
	if errors.Is(err, errNoOutcome) {
		return fmt.Errorf("%w: %w", err, ctx.Err())
	}
	return err
}

// Latency is the time from the acceptance of the message by PublishAsync to its outcome, with all that came
// between: reconnecting, blocking, publishing again. It is 0 until Done is closed.
func (c *Confirmation) Latency() time.Duration {
	select {
	case <-c.msg.done:
		return c.msg.latency
	default:
		return 0
	}
}

// pendingMessage is a message that was accepted. Whoever hands it to a tracker fills in the fields up to
// done.
type pendingMessage struct {
	outgoing
	size     int // of the properties, in bytes
	accepted time.Time
	deadline time.Time
	ctx      context.Context // the message is given up when it ends
	hook     func(error)     // told the outcome; nil for nobody
	awaited  bool            // whoever published it will learn the outcome

	done chan struct{} // closed by the producer when the outcome is known

	// err and latency are what the application is to know of the outcome. They are set before done is closed.
	err     error
	latency time.Duration

	attempts int  // how many times it was sent
	unknown  bool // some attempt was lost with its connection, neither confirmed nor refused

	// confirm is what the client library tells of the latest attempt; nil until it is written. A message that
	// is given up while it is on its way stays there until that is answered.
	confirm *amqp.DeferredConfirmation

	phase   phase
	links   [listKinds]listLinks
	nacks   int
	suspect bool        // was in flight when the broker closed a channel over a message
	timer   *time.Timer // that sends it again, while it is delayed

	// Of the latest attempt.
	sentAt  time.Time     // when it was written; when that began, as long as confirm is nil
	writing time.Duration // how long that took
}

// outgoing is what is written to the broker.
type outgoing struct {
	destination
	mandatory bool
	amqp.Publishing
}

// destination is where messages go.
type destination struct{ exchange, routingKey string }

// phase is where a message is on its way.
type phase int

const (
	phaseQueued  phase = iota // to be sent as soon as possible
	phaseHeld                 // to be sent when another to the same destination has been confirmed
	phaseSent                 // being written to the current session, or written and not answered
	phaseDelayed              // nacked, and to be sent again a little later
	phaseSettled              // its outcome is known
)

// expired is why the message must not be tried any longer; nil if it may.
func (m *pendingMessage) expired(now time.Time, timeout error) error {
	if err := m.ctx.Err(); err != nil {
		return err
	}
	if !now.Before(m.deadline) {
		return timeout
	}
	return nil
}
