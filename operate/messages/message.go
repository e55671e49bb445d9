package messages

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// The protocols in whose format RabbitMQ stores messages. STOMP messages are stored as AMQP 0-9-1, and so is
// every message before RabbitMQ 3.13. A stream stores every message as AMQP 1.0.
const (
	AMQP091 = "AMQP 0-9-1"
	AMQP10  = "AMQP 1.0"
	MQTT    = "MQTT"
)

// protocols are the protocols by the names of RabbitMQ's modules for them.
var protocols = map[string]string{"mc_amqpl": AMQP091, "mc_amqp": AMQP10, "mc_mqtt": MQTT}

// Message describes a message that was taken from a queue. The description is only used to decide and to
// display. What a [Transfer] moves is RabbitMQ's own form of the message.
type Message struct {
	// Protocol is [AMQP091], [AMQP10] or [MQTT].
	Protocol string `json:"protocol"`
	// RoutingKeys contains the routing key, followed by the keys of the headers CC and BCC.
	RoutingKeys []string `json:"routingKeys"`
	// Size is the size of the body in bytes.
	Size int `json:"size"`
	// Arrived is when the message entered its queue. It is zero if RabbitMQ has not recorded that.
	Arrived time.Time `json:"arrived,omitzero"`
	// TTL is the message's own time to live, or nil.
	TTL *time.Duration `json:"-"`

	// The following fields are only set if details were requested. They show the message as an AMQP 0-9-1
	// consumer would receive it.

	// Properties contains the properties that are set, by names such as "message_id" and "headers". A string
	// that is not valid UTF-8 is encoded, and begins with "base64:".
	Properties map[string]any `json:"properties,omitempty"`
	Body       []byte         `json:"body"`
	// Death is nil if the message has no header x-death.
	Death *Death `json:"death,omitempty"`

	// id identifies the message within its session, and stored is RabbitMQ's form of it.
	id           int64
	stored       []byte
	metadataSize int
}

// Death is the latest entry in the header x-death of a message. Any publisher can set that header, so a
// Death is only a claim.
type Death struct {
	// Queue is the queue that dead-lettered the message.
	Queue  string    `json:"queue"`
	Reason string    `json:"reason"`
	Time   time.Time `json:"time,omitzero"`
	// RoutingKeys and TTL are what the message had in that queue.
	RoutingKeys []string       `json:"routingKeys"`
	TTL         *time.Duration `json:"-"`
	// Republished says that a client or a shovel has published the message since this death, or has forged the
	// death. Before 3.13, RabbitMQ can't tell, and it is false.
	Republished bool `json:"republished,omitempty"`
}

// Header returns the value of a header, or nil.
func (m Message) Header(name string) any {
	headers, _ := m.Properties["headers"].(map[string]any)
	return headers[name]
}

// ID returns the property message_id, or an empty string.
func (m Message) ID() string {
	id, _ := m.Properties["message_id"].(string)
	return id
}

// messageFields is a message as warren_transfer.erl describes it. Times and durations are in milliseconds,
// except for the time of a death, which is in seconds.
type messageFields struct {
	ID                 int64
	Protocol           string
	RoutingKeys        [][]byte
	Size, MetadataSize int
	Arrived            int64
	TTL                *int64
	HasDied            bool
	Properties         exactJSON
	Death              *struct {
		Queue, Reason, Expiration []byte
		Time                      int64
		RoutingKeys               [][]byte
	}
}

func (f messageFields) toMessage(stored []byte) Message {
	m := Message{
		Protocol: protocols[f.Protocol], RoutingKeys: toStrings(f.RoutingKeys), Size: f.Size,
		TTL: milliseconds(f.TTL), Properties: f.Properties,
		id: f.ID, stored: stored, metadataSize: f.MetadataSize,
	}
	if f.Arrived > 0 {
		m.Arrived = time.UnixMilli(f.Arrived)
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
	const ttlBits = 38 // RabbitMQ accepts a TTL of up to ten years.
	if ttl, err := strconv.ParseUint(string(f.Death.Expiration), 10, ttlBits); err == nil {
		m.Death.TTL = milliseconds(new(int64(ttl)))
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
// message's properties. It needs the details of the message.
func (m Message) HasBCC() bool {
	visible := slices.Clone(m.RoutingKeys[:min(1, len(m.RoutingKeys))])
	cc, _ := m.Header("CC").([]any)
	for _, key := range cc {
		visible = append(visible, fmt.Sprint(key))
	}
	return slices.ContainsFunc(m.RoutingKeys, func(key string) bool { return !slices.Contains(visible, key) })
}
