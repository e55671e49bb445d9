package messages

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// These are the formats in which RabbitMQ stores messages. STOMP messages are stored as AMQP 0-9-1. Before
// RabbitMQ 3.13, queues store all messages as AMQP 0-9-1. Streams store every message as AMQP 1.0.
const (
	AMQP091 = "AMQP 0-9-1"
	AMQP10  = "AMQP 1.0"
	MQTT    = "MQTT"
)

// protocolByModule maps the names of RabbitMQ's message container modules to protocol names.
var protocolByModule = map[string]string{"mc_amqpl": AMQP091, "mc_amqp": AMQP10, "mc_mqtt": MQTT}

// NewQueueDelay is how long a new queue is left unused. RabbitMQ can lose the messages of a quorum queue
// whose nodes are killed within about a second of its declaration.
const NewQueueDelay = 5 * time.Second

// Message describes a message that was read from a queue. The exported fields are used only for decisions
// and for display. A [Transfer] does not rebuild the message from them, but moves it in RabbitMQ's internal
// format.
type Message struct {
	// Protocol is [AMQP091], [AMQP10] or [MQTT].
	Protocol string `json:"protocol"`
	// RoutingKeys contains the routing key, followed by the keys from the CC and BCC headers.
	RoutingKeys []string `json:"routingKeys"`
	// Size is the size of the body in bytes.
	Size int `json:"sizeBytes"`
	// Arrived is the time at which the message entered its queue. It is zero if RabbitMQ did not record it.
	Arrived time.Time `json:"arrivedAt,omitzero"`
	// TTL is the message's own time to live, or nil.
	TTL *time.Duration `json:"-"`

	// The following three fields are set only if the message was read with [Transfer.Details]. They show the
	// message as an AMQP 0-9-1 consumer would receive it. [Transfer.Headers] sets a part of them.

	// Properties contains the properties that are set, under names such as "message_id" and "headers". A
	// string that is not valid UTF-8, or that starts with "base64:", is encoded in base64 and gets that prefix.
	Properties map[string]any `json:"properties,omitempty"`
	Body       []byte         `json:"bodyBase64"`
	// Death is nil if the message has no x-death header.
	Death *Death `json:"death,omitempty"`

	// The following two fields are set only for [Transfer.BeforeRemove].

	// Exchange is the exchange that the message was last published or dead-lettered to.
	Exchange string `json:"exchange,omitempty"`
	// HeaderTypes has the structure of the headers, with the name of an AMQP type in place of each value.
	HeaderTypes map[string]any `json:"headerTypes,omitempty"`

	// deliveryTime is the time until which a quorum queue holds the message back, if it is scheduled.
	deliveryTime time.Time
	// position is the number of messages that precede this one in its source.
	position int
	// id identifies the message on the connection that read it, and stored is the message in RabbitMQ's
	// internal format, or a reference to it that is valid until that connection reads the next batch.
	id     int64
	stored []byte
	// metadataSize is the size of the message's metadata in bytes. All queue types except classic queues count
	// it towards max-length-bytes.
	metadataSize int
}

// Death is the most recent entry in the x-death header of a message. Any publisher can set that header, so
// its content must not be trusted.
type Death struct {
	// Queue is the queue that dead-lettered the message.
	Queue string `json:"queue"`
	// Reason is why the message was dead-lettered, normally one of DeathReasons, and Time is when.
	Reason string    `json:"reason"`
	Time   time.Time `json:"time,omitzero"`
	// RoutingKeys and TTL are the values that the message had in that queue.
	RoutingKeys []string       `json:"routingKeys"`
	TTL         *time.Duration `json:"-"`
	// Republished is true if a client or a shovel has republished the message since it was dead-lettered, or
	// has forged the header. It is always false before RabbitMQ 3.13, because those versions cannot detect
	// either case.
	Republished bool `json:"republished,omitempty"`
}

// Header returns the value of a header, or nil.
func (m Message) Header(name string) any {
	headers, _ := m.Properties["headers"].(map[string]any)
	return headers[name]
}

// ID returns the message_id property, or an empty string.
func (m Message) ID() string {
	id, _ := m.Properties["message_id"].(string)
	return id
}

// messageFields is the JSON description of a message that warren_transfer.erl sends. Times and durations
// are in milliseconds, except for Death.Time, which is in seconds.
type messageFields struct {
	ID                 int64
	Protocol           string
	RoutingKeys        [][]byte
	Size, MetadataSize int
	Arrived            int64
	DeliveryTime       int64
	TTL                *int64
	// HasDied is false if RabbitMQ has no record of its own that it dead-lettered the message, whatever the
	// x-death header claims. See Death.Republished.
	HasDied     bool
	Properties  exactJSON
	Exchange    string
	HeaderTypes map[string]any
	Death       *struct {
		Queue, Reason, Expiration []byte
		Time                      int64
		RoutingKeys               [][]byte
	}
}

func (f messageFields) toMessage(stored []byte) Message {
	m := Message{
		Protocol: protocolByModule[f.Protocol], RoutingKeys: toStrings(f.RoutingKeys), Size: f.Size,
		TTL: durationFromMilliseconds(f.TTL), Properties: f.Properties,
		Exchange: f.Exchange, HeaderTypes: f.HeaderTypes,
		id: f.ID, stored: stored, metadataSize: f.MetadataSize,
	}
	if f.Arrived > 0 {
		m.Arrived = time.UnixMilli(f.Arrived)
	}
	if f.DeliveryTime > 0 {
		m.deliveryTime = time.UnixMilli(f.DeliveryTime)
	}
	if f.Death == nil {
		return m
	}
	m.Death = &Death{
		Queue: string(f.Death.Queue), Reason: string(f.Death.Reason), RoutingKeys: toStrings(f.Death.RoutingKeys),
		Republished: !f.HasDied,
	}
	if f.Death.Time > 0 {
		m.Death.Time = time.Unix(f.Death.Time, 0)
	}
	// RabbitMQ accepts a TTL of up to ten years. A larger value can only come from a forged header, and is
	// ignored.
	const maxTTLMilliseconds = 10 * 365 * 24 * 60 * 60 * 1000
	ttl, err := strconv.ParseUint(string(f.Death.Expiration), 10, 64)
	if err == nil && ttl <= maxTTLMilliseconds {
		m.Death.TTL = durationFromMilliseconds(new(int64(ttl)))
	}
	return m
}

func toStrings(all [][]byte) []string {
	texts := make([]string, len(all))
	for i, text := range all {
		texts[i] = string(text)
	}
	return texts
}

// exactJSON is a JSON object whose numbers are decoded as [json.Number], so that 64-bit integers stay exact.
type exactJSON map[string]any

func (e *exactJSON) UnmarshalJSON(text []byte) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode((*map[string]any)(e))
}

// HasBCC reports whether the message has routing keys from a BCC header, which RabbitMQ removes from the
// message's properties. The message must have been read with [Transfer.Details].
func (m Message) HasBCC() bool {
	visible := slices.Clone(m.RoutingKeys[:min(1, len(m.RoutingKeys))])
	cc, _ := m.Header("CC").([]any)
	for _, key := range cc {
		visible = append(visible, fmt.Sprint(key))
	}
	return slices.ContainsFunc(m.RoutingKeys, func(key string) bool { return !slices.Contains(visible, key) })
}
