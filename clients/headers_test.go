package clients

import (
	"context"
	"math"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// drawHeaders returns a generator of headers that are nested at most depth levels deep. The values have
// every AMQP 0-9-1 type, and also Go types that the producer converts to an AMQP type. A name has at most
// 60 runes and 255 bytes.
func drawHeaders(depth int) *rapid.Generator[map[string]any] {
	return rapid.MapOfN(rapid.StringN(0, 60, 255), drawField(depth), 0, 6)
}

// drawField generates a header value that is nested at most depth levels deep.
func drawField(depth int) *rapid.Generator[any] {
	kinds := []*rapid.Generator[any]{
		rapid.Just[any](nil),
		rapid.Bool().AsAny(), rapid.String().AsAny(), rapid.SliceOf(rapid.Byte()).AsAny(),
		rapid.Int8().AsAny(), rapid.Int16().AsAny(), rapid.Int32().AsAny(), rapid.Int64().AsAny(),
		rapid.Int().AsAny(),
		rapid.Uint8().AsAny(), rapid.Uint16().AsAny(), rapid.Uint32().AsAny(),
		rapid.Uint64Max(math.MaxInt64).AsAny(),
		rapid.Float32().AsAny(), rapid.Float64().AsAny(),
		rapid.Map(rapid.Int64Range(-1<<40, 1<<40), func(s int64) any { return time.Unix(s, 0) }),
		rapid.Custom(func(t *rapid.T) any {
			return amqp.Decimal{Scale: rapid.Uint8().Draw(t, "scale"), Value: rapid.Int32().Draw(t, "value")}
		}),
	}
	if depth > 0 {
		kinds = append(kinds,
			drawHeaders(depth-1).AsAny(),
			rapid.Map(drawHeaders(depth-1), func(m map[string]any) any { return amqp.Table(m) }),
			rapid.SliceOfN(drawField(depth-1), 0, 4).AsAny(),
		)
	}
	return rapid.OneOf(kinds...)
}

// expectedValue returns the value that a consumer should receive for a published header value.
func expectedValue(value any) any {
	switch v := value.(type) {
	case int:
		return int64(v)
	case uint64:
		return int64(v)
	case []byte:
		return append([]byte{}, v...)
	case map[string]any:
		return expectedTable(v)
	case amqp.Table:
		return expectedTable(v)
	case []any:
		var values []any // amqp091-go decodes an empty array as nil
		for _, e := range v {
			values = append(values, expectedValue(e))
		}
		return values
	default:
		return v
	}
}

func expectedTable(m map[string]any) amqp.Table {
	table := amqp.Table{}
	for name, value := range m {
		table[name] = expectedValue(value)
	}
	return table
}

// Every property and every type of header, including nested headers, survives a round trip.
func TestWhatIsReceivedIsWhatWasSent(t *testing.T) {
	b := startFakeBroker(t, nil)
	consumerChannels := make(chan *fakeChannel, 1)
	b.afterSubscribe = func(c *fakeChannel) { consumerChannels <- c }
	received := make(chan Delivery, 1)
	_, stop := startConsumer(t, b, func(_ context.Context, d Delivery) error {
		received <- d
		return nil
	}, WithProbe(0))
	consumerChannel := <-consumerChannels
	var tag uint64
	// Deliver each published message to the consumer, exactly as the producer encoded it.
	b.onPublish = func(c *fakeChannel, publishTag uint64, m published) {
		tag++
		consumerChannel.deliverRaw(tag, c.rawProperties, m.body)
		c.ack(publishTag)
	}
	// On a busy machine, a late confirm would make the producer send a second copy.
	p := newTestProducer(t, []string{b.uri()}, WithConfirmTimeout(time.Hour))
	// Check 300 random messages, unless WARREN_SCHEDULES sets another number.
	setRapidChecks(t, scheduleCount(t, 300))
	rapid.Check(t, func(rt *rapid.T) {
		sent := drawMessage(drawHeaders(3)).Draw(rt, "message")
		require.NoError(rt, p.Publish(context.Background(), sent))
		requireSameMessage(rt, sent, (<-received).Message)
	})
	require.NoError(t, stop())
}

// drawMessage generates a message with an explicit ID and timestamp.
func drawMessage(headers *rapid.Generator[map[string]any]) *rapid.Generator[Message] {
	return rapid.Custom(func(t *rapid.T) Message {
		shortString := func(label string) string { return rapid.StringN(0, 60, 255).Draw(t, label) }
		m := Message{
			Body: rapid.SliceOf(rapid.Byte()).Draw(t, "body"),
			// The prefixes keep ID and ContentType from being empty, because the producer would replace an empty
			// value with a default. With its prefix, each value still has at most 255 bytes, the limit of a short
			// string.
			ID:              "id" + rapid.StringN(0, 60, 253).Draw(t, "id"),
			ContentType:     "type" + rapid.StringN(0, 60, 251).Draw(t, "content type"),
			ContentEncoding: shortString("content encoding"),
			CorrelationID:   shortString("correlation id"),
			ReplyTo:         shortString("reply-to"),
			Type:            shortString("type"),
			AppID:           shortString("app id"),
			Priority:        rapid.Uint8().Draw(t, "priority"),
			Timestamp:       time.Unix(rapid.Int64Range(0, 1<<40).Draw(t, "timestamp"), 0),
			Headers:         headers.Draw(t, "headers"),
			Transient:       rapid.Bool().Draw(t, "transient"),
		}
		if rapid.Bool().Draw(t, "expires") {
			m.Expiration = "86400000"
		}
		return m
	})
}

// requireSameMessage checks that the received message equals the sent message, ignoring the exchange and
// the routing key.
func requireSameMessage(t require.TestingT, sent, got Message) {
	if sent.Headers == nil {
		sent.Headers = map[string]any{}
	}
	if got.Headers == nil {
		got.Headers = map[string]any{}
	}
	require.Equal(t, string(sent.Body), string(got.Body))
	require.Equal(t, map[string]any(expectedTable(sent.Headers)), got.Headers)
	require.True(t, sent.Timestamp.Equal(got.Timestamp))
	// Clear the fields that were compared above or are ignored, and compare all the others at once.
	sent.Body = nil
	sent.Headers = nil
	sent.Timestamp = time.Time{}
	sent.Exchange = ""
	sent.RoutingKey = ""
	got.Body = nil
	got.Headers = nil
	got.Timestamp = time.Time{}
	got.Exchange = ""
	got.RoutingKey = ""
	require.Equal(t, sent, got)
}

// Integers of any type are not truncated, and integers that do not fit into an int64 are rejected.
func TestIntegersAreNotTruncated(t *testing.T) {
	m := Message{Headers: map[string]any{"int": 5_000_000_000, "uint": uint(7), "uint64": uint64(math.MaxInt64)}}
	_, err := m.prepare()
	require.NoError(t, err)
	require.Equal(t, map[string]any{"int": int64(5_000_000_000), "uint": int64(7),
		"uint64": int64(math.MaxInt64)},
		m.Headers)
	m = Message{Headers: map[string]any{"n": uint64(math.MaxInt64 + 1)}}
	_, err = m.prepare()
	require.ErrorIs(t, err, ErrInvalidMessage)
}

// A message that cannot be encoded is rejected immediately and does not affect other messages.
func TestInvalidMessages(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	p := newTestProducer(t, []string{b.uri()})
	// A short string has at most 255 bytes, and a value may be nested at most 32 levels deep.
	long := strings.Repeat("x", 256)
	nested := any("x")
	for range 40 {
		nested = []any{nested}
	}
	withHeader := func(value any) Message { return Message{Headers: map[string]any{"h": value}} }
	for name, m := range map[string]Message{
		"id": {ID: long}, "exchange": {Exchange: long}, "routing key": {RoutingKey: long},
		"content type": {ContentType: long}, "content encoding": {ContentEncoding: long},
		"correlation id": {CorrelationID: long}, "reply-to": {ReplyTo: long}, "type": {Type: long},
		"user id": {UserID: long}, "app id": {AppID: long},
		"expiration":           {Expiration: "soon"},
		"negative expiration":  {Expiration: "-1"},
		"expiration too large": {Expiration: "31536000000000"},
		"header name":          {Headers: map[string]any{long: 1}},
		"name in a table":      withHeader(map[string]any{long: 1}),
		"name in an array":     withHeader([]any{amqp.Table{long: 1}}),
		"function":             withHeader(func() {}),
		"struct in an array":   withHeader([]any{struct{}{}}),
		"map with number keys": withHeader(map[int]string{1: "a"}),
		"not a number":         withHeader(math.NaN()),
		"infinite":             withHeader(float32(math.Inf(1))),
		"integer too large":    withHeader(uint64(math.MaxUint64)),
		"too deep":             withHeader(nested),
		"too many elements":    withHeader(make([]any, 10_000)),
		"larger than a frame":  withHeader(strings.Repeat("x", 131072)),
	} {
		t.Run(name, func(t *testing.T) {
			require.ErrorIs(t, p.Publish(context.Background(), m), ErrInvalidMessage)
		})
	}
	require.NoError(t, p.Publish(testContext(t, 5*time.Second), Message{}), "the connection must still work")
	require.Equal(t, 1, b.connections())
}

// One of ten messages has a header name that is too long. Only that message fails, and the others are sent
// exactly once.
func TestInvalidMessageAmongOthers(t *testing.T) {
	b := startFakeBroker(t, ackAll)
	p := newTestProducer(t, []string{b.uri()})
	var confirmations []*Confirmation
	for i := range 10 {
		m := Message{}
		if i == 5 {
			m.Headers = map[string]any{strings.Repeat("k", 256): "v"}
		}
		c, err := p.PublishAsync(context.Background(), m)
		if i == 5 {
			require.ErrorIs(t, err, ErrInvalidMessage)
			continue
		}
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	for _, c := range confirmations {
		require.NoError(t, c.Wait(testContext(t, 5*time.Second)))
	}
	require.Len(t, b.received(), 9)
}

// The application can modify its header map, and the values in it, while the messages are still
// unconfirmed.
func TestHeadersAreCopied(t *testing.T) {
	release := make(chan struct{})
	b := startFakeBroker(t, func(c *fakeChannel, tag uint64, _ published) {
		<-release
		c.ack(tag)
	})
	p := newTestProducer(t, []string{b.uri()})
	value := []byte("original")
	headers := map[string]any{"a": value}
	var confirmations []*Confirmation
	for range 2 {
		c, err := p.PublishAsync(context.Background(), Message{Headers: headers})
		require.NoError(t, err)
		confirmations = append(confirmations, c)
	}
	// Neither an invalid new header nor a modified value may affect the pending messages.
	headers["b"] = func() {}
	value[0] = 'X'
	close(release)
	for _, c := range confirmations {
		require.NoError(t, c.Wait(testContext(t, 5*time.Second)))
	}
}

func TestOrdinarySlicesAndMapsAreHeaderValues(t *testing.T) {
	type blob []byte
	table, size, err := normalizeTable(map[string]any{
		"tags": []string{"a", "b"}, "counts": map[string][]int{"x": {1}}, "blob": blob{7},
	})
	require.NoError(t, err)
	want, wantSize, err := normalizeTable(map[string]any{
		"tags": []any{"a", "b"}, "counts": map[string]any{"x": []any{1}}, "blob": []byte{7},
	})
	require.NoError(t, err)
	require.Equal(t, want, table)
	require.Equal(t, wantSize, size)
}
