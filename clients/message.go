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

// Message is a message to publish, or a message that was received. Its fields correspond to the basic
// properties of AMQP 0-9-1 and the arguments of basic.publish. String fields are limited to 255 bytes.
type Message struct {
	// Exchange and RoutingKey determine where the message is routed. If Exchange is empty, the message is
	// routed to the queue whose name is RoutingKey.
	Exchange   string
	RoutingKey string
	// Body is the payload. Do not modify it until the message is confirmed or the reply has arrived, because
	// it may be sent again. After an error, do not modify it at all, because a write may still be in progress.
	Body []byte

	// ID is the message-id property. It stays the same when the message is republished. It defaults to a
	// random UUID.
	ID string
	// ContentType is the MIME type of Body. It defaults to "application/octet-stream".
	ContentType string
	// ContentEncoding is the encoding of Body, such as "gzip".
	ContentEncoding string
	// CorrelationID links the message to another message, such as a reply to its request.
	CorrelationID string
	// ReplyTo is the name of the queue to which a reply should be sent.
	ReplyTo string
	// Type is an application-defined message type.
	Type string
	// UserID is the user that published the message. If it is set, the broker requires it to match the user of
	// the connection.
	UserID string
	// AppID is the application that published the message.
	AppID string
	// Expiration is the message TTL in milliseconds, as a decimal number. If it is empty, the message does not
	// expire.
	Expiration string
	// Priority is the priority of the message in queues that support priorities. The lowest priority is 0.
	Priority uint8
	// Timestamp is the time at which the message was created, with a resolution of one second. It defaults to
	// the current time.
	Timestamp time.Time
	// Headers contains application-defined properties. A value can be nil, a bool, a string, a []byte, an
	// integer, a finite floating-point number, a time.Time (whole seconds), an amqp091.Decimal, or a slice or
	// a map with string keys of these types. Values are received with the same type, except that int, uint and
	// uint64 become int64, slices become []any, and maps become amqp091.Table.
	//
	// Streams drop map and []any values, and deliver a []byte that contains text as a string. A Decimal sent
	// to a stream causes the broker to close the connection (observed on RabbitMQ 4.3).
	Headers map[string]any

	// Transient marks a message that does not need to survive a broker restart (delivery mode 1). Quorum
	// queues and streams still write it to disk.
	Transient bool
	// NotMandatory clears the mandatory flag of basic.publish. If no queue is bound, the message is then
	// dropped and confirmed instead of failing with ErrUnroutable. NotMandatory is always false in received
	// messages.
	NotMandatory bool
}

// maxHeaderFrame is the maximum size of a message's properties, in bytes, with RabbitMQ's default
// frame_max.
const maxHeaderFrame = 131072 - transport.FrameOverhead

// maxExpiration is the largest expiration that RabbitMQ accepts, in milliseconds (ten years).
const maxExpiration = 315_360_000_000

// setDefaults sets the ID, content type and timestamp if they are empty.
func (m *Message) setDefaults(now time.Time) {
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

// prepare validates the message, normalizes its headers, and returns the encoded size of its properties, in
// bytes. Without this validation, amqp091-go or the broker would react to an invalid value by closing the
// connection.
func (m *Message) prepare() (size int, err error) {
	// The exchange and the routing key are sent in a different frame, so they do not count towards the size.
	err = errors.Join(checkShortString("exchange", m.Exchange), checkShortString("routing key", m.RoutingKey))
	size = 1 + 1 + 8 // delivery mode, priority, timestamp
	checkField := func(name, s string) {
		size += 1 + len(s) // a length byte and the text
		err = errors.Join(err, checkShortString(name, s))
	}
	checkField("id", m.ID)
	checkField("content type", m.ContentType)
	checkField("content encoding", m.ContentEncoding)
	checkField("correlation id", m.CorrelationID)
	checkField("reply-to", m.ReplyTo)
	checkField("type", m.Type)
	checkField("user id", m.UserID)
	checkField("app id", m.AppID)
	checkField("expiration", m.Expiration)
	if m.Expiration != "" {
		milliseconds, parseErr := strconv.ParseUint(m.Expiration, 10, 64)
		if parseErr != nil || milliseconds > maxExpiration {
			err = errors.Join(err, fmt.Errorf(
				"expiration %q is not a number of milliseconds from 0 to %d", m.Expiration, maxExpiration))
		}
	}
	if len(m.Headers) > 0 {
		table, tableSize, tableErr := normalizeTable(m.Headers)
		if tableErr != nil {
			err = errors.Join(err, fmt.Errorf("header %w", tableErr))
		}
		m.Headers = table
		size += tableSize
	}
	if err == nil {
		err = checkFits(size, maxHeaderFrame)
	}
	if err != nil {
		return 0, fmt.Errorf("%w: %w", ErrInvalidMessage, err)
	}
	return size, nil
}

// checkFits returns an error if properties of the given size exceed limit bytes. A limit of 0 means no
// limit.
func checkFits(size, limit int) error {
	if limit > 0 && size > limit {
		return fmt.Errorf("the properties are %d bytes long, but must fit into one frame of %d bytes", size, limit)
	}
	return nil
}

func (m *Message) toPublishing() amqp.Publishing {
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
	// Queue is the name of the queue from which the message was delivered.
	Queue string
	// ConsumerTag is the tag of the consumer that received the message.
	ConsumerTag string
	// Redelivered reports whether the broker has delivered the message before, to any consumer, without
	// receiving an acknowledgement.
	Redelivered bool
	// DeliveryCount is the number of previous failed deliveries, which a quorum queue counts against its
	// delivery limit. It is always 0 for other queue types.
	DeliveryCount int64
}

func newDelivery(queue string, d *amqp.Delivery) Delivery {
	return Delivery{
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
		Queue:           queue,
		ConsumerTag:     d.ConsumerTag,
		Redelivered:     d.Redelivered,
		DeliveryCount:   deliveryCount(d),
	}
}

// deliveryCount returns the number of previous failed deliveries, as counted by a quorum queue.
func deliveryCount(d *amqp.Delivery) int64 { return headerInt(d.Headers["x-delivery-count"]) }

// newUUID returns a random UUID (RFC 9562, version 4). The result must be unique, but need not be
// unpredictable. It is implemented here so that amqp091-go remains the only dependency of this package.
func newUUID() string {
	var b [16]byte
	binary.LittleEndian.PutUint64(b[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(b[8:], rand.Uint64())
	b[6] = b[6]&0x0f | 0x40 // version 4
	b[8] = b[8]&0x3f | 0x80 // the variant of RFC 9562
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
