package clients

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients/internal/transport"
)

// Message is a message to publish, or one that was received. The fields are AMQP 0-9-1's basic properties,
// which are strings of at most 255 bytes where they are strings, and what goes with them in basic.publish.
type Message struct {
	// Exchange and RoutingKey say where the message goes; the empty exchange routes to the queue named
	// RoutingKey.
	Exchange   string
	RoutingKey string
	// Body must not be changed until the message is confirmed, or the request answered: it may be written
	// again. After an error it must never be changed: it may still be being written.
	Body []byte

	// ID identifies the message wherever it turns up, also when it is published again (message-id). Generated
	// when empty: a random UUID.
	ID string
	// ContentType is the MIME type of Body. Default "application/octet-stream".
	ContentType string
	// ContentEncoding is what was done to Body, such as "gzip".
	ContentEncoding string
	// CorrelationID says what the message belongs to, such as the request that it answers.
	CorrelationID string
	// ReplyTo is the queue that awaits the answer.
	ReplyTo string
	// Type is the application's name for what the message is.
	Type string
	// UserID is the user that published the message. The broker refuses any but the connection's own.
	UserID string
	// AppID is the application that published the message.
	AppID string
	// Expiration is how many milliseconds the message may wait in a queue, as a decimal number; empty for
	// ever.
	Expiration string
	// Priority is its priority in queues that have priorities, from 0 upwards.
	Priority uint8
	// Timestamp is when the message was made; AMQP carries whole seconds. Default: now.
	Timestamp time.Time
	// Headers are further properties. Their values may be nil, bool, strings, []byte, integers, finite
	// floating point numbers, time.Time (whole seconds), amqp091.Decimal, and maps and []any of these. They
	// arrive with the same type, but int, uint and uint64 as int64, and maps as amqp091.Table.
	// Streams leave out maps and []any, hand out []byte that are text as strings, and cost the connection for
	// a Decimal (seen on RabbitMQ 4.3).
	Headers map[string]any

	// Transient messages need not survive a restart of the broker (delivery-mode 1). Quorum queues and
	// streams write them to disk all the same.
	Transient bool
	// NotMandatory has a message for which no queue is bound dropped, and confirmed all the same, instead of
	// ErrUnroutable (the mandatory flag of basic.publish). It is not set in what is received.
	NotMandatory bool
}

// maxHeaderFrame is the most bytes that a message's properties may take with RabbitMQ's default frame_max.
const maxHeaderFrame = 131072 - transport.FrameOverhead

// maxExpiration is the longest expiration that RabbitMQ takes, in milliseconds: ten years.
const maxExpiration = 315_360_000_000

// complete fills in the defaults.
func (m *Message) complete(now time.Time) {
	if m.ID == "" {
		m.ID = newUUID()
	}
	if m.ContentType == "" {
		m.ContentType = "application/octet-stream"
	}
	if m.Timestamp.IsZero() {
		m.Timestamp = now
	}
}

// prepare finds what cannot be expressed, which the client library or the broker would find only at the cost
// of the connection, and makes the headers ready to be sent. It returns how many bytes the properties take.
func (m *Message) prepare() (size int, err error) {
	// The exchange and the routing key are in another frame, and do not count.
	err = errors.Join(checkShortString("exchange", m.Exchange), checkShortString("routing key", m.RoutingKey))
	size = 1 + 1 + 8 // delivery mode, priority, timestamp
	short := func(what, s string) {
		size += 1 + len(s)
		err = errors.Join(err, checkShortString(what, s))
	}
	short("id", m.ID)
	short("content type", m.ContentType)
	short("content encoding", m.ContentEncoding)
	short("correlation id", m.CorrelationID)
	short("reply-to", m.ReplyTo)
	short("type", m.Type)
	short("user id", m.UserID)
	short("app id", m.AppID)
	short("expiration", m.Expiration)
	if m.Expiration != "" {
		if ms, bad := strconv.ParseUint(m.Expiration, 10, 64); bad != nil || ms > maxExpiration {
			err = errors.Join(err, fmt.Errorf(
				"expiration %q is not a number of milliseconds from 0 to %d", m.Expiration, maxExpiration))
		}
	}
	if len(m.Headers) > 0 {
		table, n, bad := normalizeTable(m.Headers)
		if bad != nil {
			err = errors.Join(err, fmt.Errorf("header %w", bad))
		}
		m.Headers = table
		size += n
	}
	if err == nil {
		err = checkFits(size, maxHeaderFrame)
	}
	if err != nil {
		return 0, fmt.Errorf("%w: %w", ErrInvalidMessage, err)
	}
	return size, nil
}

// checkFits returns an error if properties of a size are more than a frame takes. A limit of 0 is none.
func checkFits(size, limit int) error {
	if limit > 0 && size > limit {
		return fmt.Errorf("its properties take %d bytes, and must fit into one frame, which takes %d", size, limit)
	}
	return nil
}

func (m *Message) publishing() amqp.Publishing {
	mode := amqp.Persistent
	if m.Transient {
		mode = amqp.Transient
	}
	return amqp.Publishing{
		Headers:         amqp.Table(m.Headers),
		ContentType:     m.ContentType,
		ContentEncoding: m.ContentEncoding,
		DeliveryMode:    mode,
		Priority:        m.Priority,
		CorrelationId:   m.CorrelationID,
		ReplyTo:         m.ReplyTo,
		Expiration:      m.Expiration,
		MessageId:       m.ID,
		Timestamp:       m.Timestamp,
		Type:            m.Type,
		UserId:          m.UserID,
		AppId:           m.AppID,
		Body:            m.Body,
	}
}

// Delivery is a message received from a queue.
type Delivery struct {
	Message
	// Queue is the queue it came from.
	Queue string
	// ConsumerTag is the tag of the consumer that it was delivered to.
	ConsumerTag string
	// Redelivered says that the broker has delivered the message before, to this consumer or another, without
	// an acknowledgement.
	Redelivered bool
	// DeliveryCount is how often delivering it has failed before, which a quorum queue counts against its
	// delivery limit; 0 from other queues.
	DeliveryCount int64
}

func newDelivery(queue string, d *amqp.Delivery) Delivery {
	return Delivery{
		Message: Message{
			Exchange:        d.Exchange,
			RoutingKey:      d.RoutingKey,
			Body:            d.Body,
			ID:              d.MessageId,
			ContentType:     d.ContentType,
			ContentEncoding: d.ContentEncoding,
			CorrelationID:   d.CorrelationId,
			ReplyTo:         d.ReplyTo,
			Type:            d.Type,
			UserID:          d.UserId,
			AppID:           d.AppId,
			Expiration:      d.Expiration,
			Priority:        d.Priority,
			Timestamp:       d.Timestamp,
			Headers:         d.Headers,
			Transient:       d.DeliveryMode != amqp.Persistent,
		},
		Queue:         queue,
		ConsumerTag:   d.ConsumerTag,
		Redelivered:   d.Redelivered,
		DeliveryCount: deliveryCount(d),
	}
}

// deliveryCount is how often delivering a message has failed before, as quorum queues count it.
func deliveryCount(d *amqp.Delivery) int64 { return headerInt(d.Headers["x-delivery-count"]) }

// newUUID returns a random UUID (RFC 9562, version 4). It needs to be unique, not secret. A package for this
// would be a second dependency, beside amqp091-go, of every program that uses the clients.
func newUUID() string {
	var b [16]byte
	binary.LittleEndian.PutUint64(b[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(b[8:], rand.Uint64())
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	const digits = "0123456789abcdef"
	var text [36]byte
	i := 0
	for n, octet := range b {
		if n == 4 || n == 6 || n == 8 || n == 10 {
			text[i] = '-'
			i++
		}
		text[i], text[i+1] = digits[octet>>4], digits[octet&0x0f]
		i += 2
	}
	return string(text[:])
}
