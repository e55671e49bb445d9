package clients

import (
	"errors"
	"fmt"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// These errors describe why a message was not confirmed. Test for them with errors.Is. For more detail, use
// errors.As with a [*PublishError].
var (
	// ErrUnconfirmed means that no confirm arrived in time. The message may or may not be in the queue, unless
	// PublishError.Attempts is 0, in which case it was never sent.
	//
	// A message can be sent several times, so an error can match both ErrUnconfirmed and another error of this
	// group. The other error then describes the last attempt, and ErrUnconfirmed means that the outcome of an
	// earlier attempt is unknown. Test for ErrChannelException first, then for ErrUnconfirmed, and then for
	// the others.
	ErrUnconfirmed = errors.New("not confirmed")
	// ErrNacked means that the broker nacked every attempt to publish the message. The broker gives no reason.
	// A queue can be unavailable, for example because its node is down, or can be full and have the overflow
	// behaviour reject-publish. Other queues that are bound to the same exchange may have received the message.
	ErrNacked = errors.New("nacked by the broker")
	// ErrUnroutable means that the broker returned the message because no queue is bound to its exchange and
	// routing key. RabbitMQ 3.10 also returns messages while the node that hosts an unmirrored classic queue
	// is down.
	ErrUnroutable = errors.New("unroutable")
	// ErrChannelException means that this message caused the broker to close the channel. The exchange does
	// not exist, the user has no write permission for it, or the message exceeds the broker's size limit. Fix
	// the cause before you publish the message again. If the error also matches ErrUnconfirmed, a copy may be
	// in the queue.
	ErrChannelException = errors.New("refused by the broker with a channel exception")
	// ErrInvalidMessage means that the message cannot be encoded in AMQP 0-9-1 and was not sent.
	ErrInvalidMessage = errors.New("invalid message")
	// ErrClosed means that the producer, requester or client is closed. If the error also matches
	// ErrUnconfirmed, the message may be in the queue.
	ErrClosed = errors.New("closed")
)

// These errors describe why a connection or a subscription is not usable.
var (
	// ErrAuthentication means that the broker rejected the username or password.
	ErrAuthentication = errors.New("authentication refused")
	// ErrVhost means that the virtual host does not exist, or that the user has no access to it.
	ErrVhost = errors.New("virtual host refused")
	// ErrAccessRefused means that the user does not have permission to consume from the queue, or to perform
	// the requested Client operation.
	ErrAccessRefused = errors.New("access refused")
	// ErrConfirmTimeout means that the client closed the connection because confirms were overdue.
	ErrConfirmTimeout = errors.New("confirms are overdue")
	// ErrBlocked means that the broker has blocked publishing because it is low on memory or disk space.
	ErrBlocked = errors.New("connection blocked by the broker")
	// ErrQueueNotFound means that the queue does not exist.
	ErrQueueNotFound = errors.New("queue not found")
	// ErrQueueInUse means that the queue has an exclusive consumer, or that it is exclusive to another
	// connection.
	ErrQueueInUse = errors.New("queue in exclusive use")
	// ErrDeliveryTimeout means that a message was not acknowledged within the broker's consumer_timeout, which
	// is 30 minutes by default. The broker has requeued the message, and closed the channel or cancelled the
	// consumer.
	ErrDeliveryTimeout = errors.New("delivery acknowledgement timed out")
	// ErrCancelled means that the broker cancelled the consumer, for example because the queue was deleted.
	ErrCancelled = errors.New("consumer cancelled by the broker")
)

// These errors describe why a declaration failed.
var (
	// ErrNotEquivalent means that the queue or exchange already exists with different properties.
	ErrNotEquivalent = errors.New("already exists with different properties")
	// ErrExchangeNotFound means that the exchange does not exist.
	ErrExchangeNotFound = errors.New("exchange not found")
)

// errRelogin marks a refusal after which the client logs in again; see connector.relogin.
var errRelogin = errors.New("logging in again after a refusal")

// PublishError describes a message that was not confirmed.
type PublishError struct {
	// MessageID is the ID of the message, which was either set by the caller or generated.
	MessageID string
	// Attempts is the number of times the message was written to a connection. If it is 0, the message was
	// definitely not published.
	Attempts int
	// Err is ErrUnconfirmed, ErrNacked, ErrUnroutable or ErrChannelException. It is ErrInvalidMessage if the
	// message's properties exceed the broker's frame size.
	Err error
	// Cause is the underlying reason, if known. Examples are a context error, a connection error, ErrBlocked,
	// and the reply text of a returned message.
	Cause error
	// Unknown reports whether the outcome of at least one attempt is unknown, because the broker neither acked
	// nor nacked it. If so, the message may be in the queue.
	Unknown bool
}

// Error implements error.
func (e *PublishError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "publish %s: %v", e.MessageID, e.Err)
	if e.Cause != nil {
		fmt.Fprintf(&b, ": %v", e.Cause)
	}
	switch {
	case e.Attempts == 0:
		b.WriteString(" (never sent)")
	case e.Attempts > 1:
		fmt.Fprintf(&b, " (sent %d times)", e.Attempts)
	}
	return b.String()
}

// Unwrap lets errors.Is match Err and Cause, and also ErrUnconfirmed if the outcome of any attempt is
// unknown.
func (e *PublishError) Unwrap() []error {
	errs := []error{e.Err}
	if e.Cause != nil {
		errs = append(errs, e.Cause)
	}
	if e.Unknown {
		errs = append(errs, ErrUnconfirmed)
	}
	return errs
}

// UnconfirmedError is returned by [Producer.Close] if messages are still in flight when its context is
// done.
type UnconfirmedError struct {
	// MessageIDs contains the IDs of the unconfirmed messages, in the order in which they were published.
	MessageIDs []string
	// Cause is the reason why Close stopped waiting.
	Cause error
}

// Error implements error. The text includes only the first few message IDs.
func (e *UnconfirmedError) Error() string {
	const shown = 5
	ids := e.MessageIDs
	ellipsis := ""
	if len(ids) > shown {
		ids = ids[:shown]
		ellipsis = ", ..."
	}
	return fmt.Sprintf("closed with %d unconfirmed messages (%s%s): %v",
		len(e.MessageIDs), strings.Join(ids, ", "), ellipsis, e.Cause)
}

// Unwrap makes errors.Is match ErrUnconfirmed and the cause.
func (e *UnconfirmedError) Unwrap() []error { return []error{ErrUnconfirmed, e.Cause} }

// brokerReply returns the exception with which the broker closed a channel or a connection, or nil if err
// is not such an exception. amqp091-go uses the same type for its own errors, and those are ignored.
func brokerReply(err error) *amqp.Error {
	if reply, ok := errors.AsType[*amqp.Error](err); ok && reply.Server {
		return reply
	}
	return nil
}

// connectError adds the endpoint to the error from a failed attempt to connect. It wraps refused logins in
// ErrAuthentication or ErrVhost.
func connectError(endpoint fmt.Stringer, err error) error {
	if reply := brokerReply(err); reply != nil {
		switch reply.Code {
		case amqp.AccessRefused:
			return fmt.Errorf("connect to %s: %w: %w", endpoint, ErrAuthentication, err)
		case amqp.NotAllowed:
			// RabbitMQ uses this code when it denies access to the virtual host, but also when a connection limit is
			// reached, which is a temporary condition.
			if !strings.Contains(reply.Reason, "limit") {
				return fmt.Errorf("connect to %s: %w: %w", endpoint, ErrVhost, err)
			}
		}
	}
	if errors.Is(err, amqp.ErrCredentials) || errors.Is(err, amqp.ErrVhost) {
		// amqp091-go returns these errors when the socket is closed during the handshake. The broker reports a
		// refused login explicitly (see withFailureClose), so a silent close means that the node or the network
		// has failed.
		return fmt.Errorf("connect to %s: connection lost during the handshake", endpoint)
	}
	return fmt.Errorf("connect to %s: %w", endpoint, err)
}

// channelError wraps the exception that closed a consumer's channel in the matching error of this package.
func channelError(err error) error {
	reply := brokerReply(err)
	if reply == nil {
		return err
	}
	switch {
	case reply.Code == amqp.AccessRefused && strings.Contains(reply.Reason, "exclusive use"),
		reply.Code == amqp.ResourceLocked:
		return fmt.Errorf("%w: %w", ErrQueueInUse, err)
	case reply.Code == amqp.AccessRefused:
		return fmt.Errorf("%w: %w", ErrAccessRefused, err)
	case reply.Code == amqp.NotFound && strings.Contains(reply.Reason, "no queue"):
		// The reply code alone could also mean that the queue's node is down, or that the queue currently has no
		// leader.
		return fmt.Errorf("%w: %w", ErrQueueNotFound, err)
	case reply.Code == amqp.PreconditionFailed && strings.Contains(reply.Reason, "timed out"):
		return fmt.Errorf("%w: %w", ErrDeliveryTimeout, err)
	default:
		return err
	}
}

// declareError wraps the exception from a failed declaration in the matching error of this package.
func declareError(err error) error {
	if reply := brokerReply(err); reply != nil {
		switch {
		case reply.Code == amqp.PreconditionFailed && strings.Contains(reply.Reason, "inequivalent"):
			return fmt.Errorf("%w: %w", ErrNotEquivalent, err)
		case reply.Code == amqp.NotFound && strings.Contains(reply.Reason, "no exchange"):
			return fmt.Errorf("%w: %w", ErrExchangeNotFound, err)
		}
	}
	return channelError(err)
}

// isLoginRefusal reports whether the broker refused the credentials or the virtual host. Reconnecting does
// not help until the configuration changes.
func isLoginRefusal(err error) bool {
	return errors.Is(err, ErrAuthentication) || errors.Is(err, ErrVhost)
}

// isCausedByMessage reports whether the broker closed a channel or a connection because of a specific
// message, in which case republishing that message would have the same effect. A forced close (320) and an
// internal error (541) are not caused by a message.
func isCausedByMessage(err error) bool {
	reply := brokerReply(err)
	if reply == nil {
		return false
	}
	switch reply.Code {
	case amqp.ContentTooLarge, amqp.AccessRefused, amqp.NotFound, amqp.PreconditionFailed,
		amqp.FrameError, amqp.SyntaxError, amqp.NotImplemented:
		return true
	default:
		return false
	}
}

// isTokenExpired reports whether the broker refused access because an OAuth token has expired. The reply
// text names the authorization backend if a token has expired, but not if a permission is missing. The
// backend's own error message cannot be matched, because it is at the end of the text and may be truncated.
func isTokenExpired(err error) bool {
	reply := brokerReply(err)
	return reply != nil && reply.Code == amqp.AccessRefused && strings.Contains(reply.Reason, "', backend ")
}

// isChannelException reports whether the broker closed a single channel rather than the whole connection.
func isChannelException(err error) bool {
	reply := brokerReply(err)
	// amqp091-go sets Recover for the reply codes that close only a channel.
	return reply != nil && reply.Recover
}

// isCausedByClient reports whether the broker closed a connection because of something that the client
// sent. A forced close (320) and an internal error (541) are not caused by the client.
func isCausedByClient(err error) bool {
	reply := brokerReply(err)
	return reply != nil && reply.Code != amqp.ConnectionForced && reply.Code != amqp.InternalError
}

// withReason returns an error that wraps both cause and reasonErr. Typically, cause says that an operation
// gave up, as a context error does, and reasonErr is the last failure that held the operation up. If
// reasonErr is nil or cause already wraps it, withReason returns cause.
func withReason(cause, reasonErr error) error {
	if reasonErr == nil || errors.Is(cause, reasonErr) {
		return cause
	}
	return fmt.Errorf("%w: %w", cause, reasonErr)
}
