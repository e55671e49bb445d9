package clients

import (
	"errors"
	"sync/atomic"
)

// ProducerStats counts what a producer has done. Accepted is the sum of Confirmed, Returned, Nacked,
// ChannelExceptions, Unconfirmed and InFlight.
type ProducerStats struct {
	// Accepted counts messages taken into the window.
	Accepted int64 `json:"accepted" help:"Messages taken into the window."`
	// Confirmed counts messages the broker has confirmed, each once.
	Confirmed int64 `json:"confirmed" help:"Messages that the broker has confirmed."`
	// Returned, Nacked, ChannelExceptions and Unconfirmed count messages given up as ErrUnroutable, ErrNacked,
	// ErrChannelException and ErrUnconfirmed.
	Returned          int64 `json:"returned" help:"Messages given up because no queue is bound for them."`
	Nacked            int64 `json:"nacked" help:"Messages given up after negative confirms."`
	ChannelExceptions int64 `json:"channelExceptions" help:"Messages given up after channel exceptions."`
	Unconfirmed       int64 `json:"unconfirmed" help:"Messages given up without a confirm."`
	// InFlight is the number of messages whose outcome is not known yet.
	InFlight int `json:"inFlight" help:"Messages whose outcome is not known yet."`
	// Published counts messages written to a connection, repetitions included.
	Published int64 `json:"published" help:"Messages written to a connection, repetitions included."`
	// NegativeConfirms counts those followed by another attempt as well.
	NegativeConfirms int64 `json:"negativeConfirms" help:"Negative confirms, also before another attempt."`
	// Reconnects counts connections made after one was lost.
	Reconnects int64 `json:"reconnects" help:"Connections made after one was lost."`
	// Moves counts connections left for one to the node that WithAffinity asks for.
	Moves int64 `json:"moves" help:"Connections left for one to the node that leads the queue."`
}

// count counts an outcome.
func (s *ProducerStats) count(outcome error) {
	switch {
	case outcome == nil:
		s.Confirmed++
	case errors.Is(outcome, ErrUnroutable):
		s.Returned++
	case errors.Is(outcome, ErrNacked):
		s.Nacked++
	case errors.Is(outcome, ErrChannelException):
		s.ChannelExceptions++
	default:
		s.Unconfirmed++
	}
}

// ConsumerStats counts what a consumer has done. Delivered is the sum of Handled, Failed, DeadLettered,
// Duplicates and what is being handled; of a stream Failed counts each time that a handler has failed, with
// one delivery.
type ConsumerStats struct {
	// Delivered counts messages taken on, repetitions included.
	Delivered int64 `json:"delivered" help:"Messages taken on, repetitions included."`
	// Handled counts messages whose handler succeeded, Failed those that went back to the queue, and
	// DeadLettered those that were dead-lettered at once.
	Handled      int64 `json:"handled" help:"Messages whose handler succeeded."`
	Failed       int64 `json:"failed" help:"Messages put back, or tried again, after a failure."`
	DeadLettered int64 `json:"deadLettered" help:"Messages that were dead-lettered at once."`
	// Duplicates counts messages acknowledged without being handled because they had been before.
	Duplicates int64 `json:"duplicates" help:"Messages not handled because they had been before."`
	// Redelivered counts messages that the broker marked as delivered before.
	Redelivered int64 `json:"redelivered" help:"Messages that the broker marked as delivered before."`
	// AcksLost counts messages whose acknowledgement or refusal could not be sent since the connection was
	// lost.
	AcksLost int64 `json:"acksLost" help:"Messages whose acknowledgement was lost with the connection."`
	// Reconnects counts connections made after one was lost.
	Reconnects int64 `json:"reconnects" help:"Connections made after one was lost."`
}

// consumerCounters count what a consumer has done; ConsumerStats tells what they mean.
type consumerCounters struct {
	delivered, handled, failed, deadLettered, duplicates, redelivered, acksLost, reconnects atomic.Int64
}
