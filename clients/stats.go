package clients

import (
	"errors"
	"sync/atomic"
)

// ProducerStats contains the counters of a producer. Accepted is the sum of Confirmed, Returned, Nacked,
// ChannelExceptions, Unconfirmed and InFlight.
type ProducerStats struct {
	// Accepted is the number of messages that the producer has accepted into its window of unconfirmed
	// messages.
	Accepted int64 `json:"accepted" help:"Messages accepted into the window."`
	// Confirmed is the number of distinct messages that the broker has confirmed.
	Confirmed int64 `json:"confirmed" help:"Messages that the broker has confirmed."`
	// Returned, Nacked, ChannelExceptions and Unconfirmed are the numbers of messages that failed with
	// ErrUnroutable, ErrNacked, ErrChannelException and ErrUnconfirmed, respectively.
	Returned          int64 `json:"returned" help:"Messages that failed because they were unroutable."`
	Nacked            int64 `json:"nacked" help:"Messages that failed because they were nacked."`
	ChannelExceptions int64 `json:"channelExceptions" help:"Messages that caused a channel exception."`
	Unconfirmed       int64 `json:"unconfirmed" help:"Messages that failed without a confirm."`
	// InFlight is the number of messages whose outcome is not known yet.
	InFlight int `json:"inFlight" help:"Messages whose outcome is not known yet."`
	// Published is the number of messages that were written to a connection, including retries.
	Published int64 `json:"published" help:"Messages written to a connection, including retries."`
	// NegativeConfirms is the number of nacks received. Unlike Nacked, which counts the messages that finally
	// failed, it includes nacks that were followed by a retry.
	NegativeConfirms int64 `json:"negativeConfirms" help:"Nacks received, including for retried messages."`
	// Reconnects is the number of times that the producer reconnected after losing a connection.
	Reconnects int64 `json:"reconnects" help:"Reconnects after a lost connection."`
	// Moves is the number of times that the producer switched to the node selected by WithAffinity.
	Moves int64 `json:"moves" help:"Switches to the node that hosts the queue's leader."`
}

// count increments the counter for a message's outcome. A nil outcomeErr means that the message was
// confirmed.
func (s *ProducerStats) count(outcomeErr error) {
	switch {
	case outcomeErr == nil:
		s.Confirmed++
	case errors.Is(outcomeErr, ErrUnroutable):
		s.Returned++
	case errors.Is(outcomeErr, ErrNacked):
		s.Nacked++
	case errors.Is(outcomeErr, ErrChannelException):
		s.ChannelExceptions++
	default:
		s.Unconfirmed++
	}
}

// ConsumerStats contains the counters of a consumer. Delivered is the sum of Handled, Failed, DeadLettered,
// Duplicates and the messages that are currently being handled. That sum does not hold for a stream, where
// a single delivery can be retried many times and Failed counts every handler failure.
type ConsumerStats struct {
	// Delivered is the number of messages that were passed to a worker, including redeliveries.
	Delivered int64 `json:"delivered" help:"Messages received, including redeliveries."`
	// Handled is the number of messages whose handler succeeded. Failed is the number of messages that were
	// requeued after a failure. DeadLettered is the number of messages whose handler returned ErrDeadLetter.
	Handled      int64 `json:"handled" help:"Messages whose handler succeeded."`
	Failed       int64 `json:"failed" help:"Messages requeued or retried after a handler failure."`
	DeadLettered int64 `json:"deadLettered" help:"Messages that a handler dead-lettered."`
	// Duplicates is the number of messages that were acknowledged without being handled, because they had
	// already been handled.
	Duplicates int64 `json:"duplicates" help:"Messages skipped as duplicates."`
	// Redelivered is the number of messages that the broker marked as redelivered.
	Redelivered int64 `json:"redelivered" help:"Messages that the broker marked as redelivered."`
	// AcksLost is the number of messages that could not be acknowledged or rejected because the connection was
	// lost.
	AcksLost int64 `json:"acksLost" help:"Messages whose acknowledgement was lost with the connection."`
	// Reconnects is the number of times that the consumer reconnected after losing a connection.
	Reconnects int64 `json:"reconnects" help:"Reconnects after a lost connection."`
}

// consumerCounters contains the live counters behind ConsumerStats.
type consumerCounters struct {
	delivered, handled, failed, deadLettered, duplicates, redelivered, acksLost, reconnects atomic.Int64
}
