package clients

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"runtime"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"
)

// startBenchmarkBroker starts a broker that confirms every message, and returns its URI. It allocates as
// little as possible, so that the benchmarks measure only the client.
func startBenchmarkBroker(t testing.TB) string {
	t.Helper()
	l := listen(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go serveBenchmarkConn(conn)
		}
	}()
	t.Cleanup(func() {
		_ = l.Close()
		<-done
	})
	return "amqp://user:password@" + l.Addr().String() + "/"
}

// serveBenchmarkConn serves one connection. Whenever it has read all available input, it confirms all
// messages received so far with a single ack.
func serveBenchmarkConn(conn net.Conn) {
	defer conn.Close()
	c := &fakeConn{Conn: conn}
	r := bufio.NewReaderSize(conn, 1<<16)
	// Skip the protocol header.
	if _, err := r.Discard(8); err != nil {
		return
	}
	// Send connection.start with version 0-9, no server properties, the mechanism PLAIN and the locale en_US.
	c.send(0, connectionStart, appendLong(appendLong(appendLong([]byte{0, 9}, ""), "PLAIN"), "en_US"))
	b := &fakeBroker{}
	// A frame header contains the type (1 byte), the channel (2) and the payload size (4). The payload is
	// followed by one frame-end byte.
	var header [7]byte
	buffer := make([]byte, 1<<18)
	// Encode a basic.ack. It consists of a frame header (type 1, channel 1, size 13), the class (60) and
	// method (80), an 8-byte delivery tag, the multiple flag, and the frame-end byte (0xCE). The loop fills in
	// the delivery tag, which starts at offset 11.
	ack := binary.BigEndian.AppendUint32(append([]byte{1, 0, 1, 0, 0, 0, 13}, 0, 60, 0, 80), 0)
	ack = append(ack, 0, 0, 0, 0, 1, 0xCE)
	var tag, acked, bodySize, bodyBytesRead uint64
	for {
		if r.Buffered() == 0 && tag > acked {
			binary.BigEndian.PutUint64(ack[11:], tag)
			if _, err := conn.Write(ack); err != nil {
				return
			}
			acked = tag
		}
		if _, err := io.ReadFull(r, header[:]); err != nil {
			return
		}
		payload := buffer[:binary.BigEndian.Uint32(header[3:])+1]
		if _, err := io.ReadFull(r, payload); err != nil {
			return
		}
		switch header[0] {
		case 1: // method
			if m := binary.BigEndian.Uint32(payload); m != basicPublish {
				ch := &fakeChannel{fakeConn: c, id: binary.BigEndian.Uint16(header[1:])}
				b.handleMethod(ch, m, payload[4:len(payload)-1])
			}
		case 2: // content header
			bodySize = binary.BigEndian.Uint64(payload[4:])
			bodyBytesRead = 0
		case 3: // body
			bodyBytesRead += uint64(len(payload) - 1)
		}
		// A message is complete if this frame was a content header or a body, and the whole body has been read.
		// Frame type 8 is a heartbeat.
		if header[0] > 1 && header[0] != 8 && bodyBytesRead == bodySize {
			tag++
		}
	}
}

// publishWithPlainAMQP is the baseline for publishWithProducer. It publishes as efficiently as possible
// with plain amqp091-go, with at most window unconfirmed messages at a time.
func publishWithPlainAMQP(t testing.TB, uri string, messages, window int, body []byte) {
	conn, err := amqp.Dial(uri)
	require.NoError(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	require.NoError(t, err)
	require.NoError(t, ch.Confirm(false))
	inFlight := make([]*amqp.DeferredConfirmation, window)
	// The last window iterations publish nothing, and only wait for the remaining confirms.
	for i := range messages + window {
		if c := inFlight[i%window]; c != nil {
			require.True(t, c.Wait())
		}
		inFlight[i%window] = nil
		if i < messages {
			c, err := ch.PublishWithDeferredConfirm("", "q", true, false, amqp.Publishing{
				MessageId: "00000000-0000-0000-0000-000000000000", ContentType: "application/octet-stream",
				Timestamp: time.Now(), DeliveryMode: amqp.Persistent, Body: body,
			})
			require.NoError(t, err)
			inFlight[i%window] = c
		}
	}
}

func publishWithProducer(t testing.TB, uri string, messages, window int, body []byte) {
	p, err := NewProducer([]string{uri}, WithWindow(window))
	require.NoError(t, err)
	ctx := context.Background()
	inFlight := make([]*Confirmation, window)
	for i := range messages + window {
		if c := inFlight[i%window]; c != nil {
			require.NoError(t, c.Wait(ctx))
		}
		inFlight[i%window] = nil
		if i < messages {
			c, err := p.PublishAsync(ctx, Message{RoutingKey: "q", Body: body})
			require.NoError(t, err)
			inFlight[i%window] = c
		}
	}
	require.NoError(t, p.Close(ctx))
}

func BenchmarkPublish(b *testing.B) {
	uri := startBenchmarkBroker(b)
	body := make([]byte, 1024)
	for name, publish := range map[string]func(testing.TB, string, int, int, []byte){
		"bare": publishWithPlainAMQP, "producer": publishWithProducer,
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			publish(b, uri, b.N, 256, body)
		})
	}
}

// The producer allocates at most twice as often per message as plain amqp091-go.
func TestAllocationsPerMessage(t *testing.T) {
	const messages = 20_000
	uri := startBenchmarkBroker(t)
	body := make([]byte, 1024)
	perMessage := func(publish func(testing.TB, string, int, int, []byte)) float64 {
		// Warm up before measuring.
		publish(t, uri, 1000, 256, body)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		publish(t, uri, messages, 256, body)
		runtime.ReadMemStats(&after)
		return float64(after.Mallocs-before.Mallocs) / messages
	}
	bare := perMessage(publishWithPlainAMQP)
	producer := perMessage(publishWithProducer)
	t.Logf("allocations per message: bare %.1f, producer %.1f", bare, producer)
	require.LessOrEqual(t, producer, 2*bare)
}
