package clients

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// These are the AMQP 0-9-1 methods that the fake broker supports, encoded as class<<16 | method.
const (
	connectionStart     = 10<<16 | 10
	connectionStartOk   = 10<<16 | 11
	connectionTune      = 10<<16 | 30
	connectionTuneOk    = 10<<16 | 31
	connectionOpen      = 10<<16 | 40
	connectionOpenOk    = 10<<16 | 41
	connectionClose     = 10<<16 | 50
	connectionCloseOk   = 10<<16 | 51
	connectionBlocked   = 10<<16 | 60
	connectionUnblocked = 10<<16 | 61
	channelOpen         = 20<<16 | 10
	channelOpenOk       = 20<<16 | 11
	channelClose        = 20<<16 | 40
	channelCloseOk      = 20<<16 | 41
	queueDeclare        = 50<<16 | 10
	queueDeclareOk      = 50<<16 | 11
	basicQos            = 60<<16 | 10
	basicQosOk          = 60<<16 | 11
	basicConsume        = 60<<16 | 20
	basicConsumeOk      = 60<<16 | 21
	basicCancel         = 60<<16 | 30
	basicCancelOk       = 60<<16 | 31
	basicPublish        = 60<<16 | 40
	basicReturn         = 60<<16 | 50
	basicDeliver        = 60<<16 | 60
	basicAck            = 60<<16 | 80
	basicReject         = 60<<16 | 90
	basicNack           = 60<<16 | 120
	confirmSelect       = 85<<16 | 10
	confirmSelectOk     = 85<<16 | 11
)

// fakeBroker implements just enough AMQP to confirm and deliver messages. Tests control its behaviour
// through callbacks, so that it can fail in ways that are hard to provoke in a real broker.
type fakeBroker struct {
	t        testing.TB
	listener net.Listener
	// onAccept is called for each new connection, before the handshake. If it returns an error, the broker
	// drops the connection. It is optional.
	onAccept func(c *fakeConn) error
	// afterSubscribe is called after the broker has sent basic.consume-ok. Tests use it to deliver messages.
	afterSubscribe func(c *fakeChannel)
	// onPublish is called for every published message. The broker sends no confirm unless onPublish does.
	onPublish func(c *fakeChannel, tag uint64, m published)
	// These callbacks decide whether the broker responds to basic.consume, channel.open and queue.declare,
	// respectively. It responds if the callback returns true or is nil.
	onSubscribe, onChannelOpen, onDeclare func(c *fakeChannel) bool

	// beforeMethod is called before any method is handled, and can sleep to delay it. It is optional.
	beforeMethod func(c *fakeChannel, method uint32)
	onCancel     func(c *fakeChannel) // called for basic.cancel; optional
	onDisconnect func(c *fakeConn)    // called when a connection has ended; optional

	onChannelClose func(c *fakeChannel) // called for channel.close; optional
	messageCount   func() uint32        // the queue's message count; 0 if nil

	onSettle       func(c *fakeChannel, action string, tag uint64) // sees each ack, nack and reject; optional
	muteHeartbeats atomic.Bool                                     // disables heartbeats
	nodeName       func(connection int) string                     // the node name to report; optional
	majority       func() string                                   // makes it a Warren node; optional
	logins         atomic.Int32                                    // the number of attempts to log in
	version        string                                          // the RabbitMQ version to report; optional
	password       string                                          // if empty, any password is accepted
	serving        sync.WaitGroup                                  // the broker's goroutines
	closedConns    atomic.Int32                                    // the number of connections that have ended

	mu               sync.Mutex
	conns            []*fakeConn
	receivedMessages []published
	settlementLog    []string // see settlements
}

// published is a message that the fake broker received.
type published struct {
	exchange, routingKey, id, body string
	conn                           int // the number of the connection, starting at 1
}

// fakeConn is one connection to a fake broker.
type fakeConn struct {
	net.Conn
	connNumber int // 1 for the broker's first connection, 2 for its second, and so on

	mu sync.Mutex // held while writing frames
}

// fakeChannel is a channel on a fakeConn.
type fakeChannel struct {
	*fakeConn
	id               uint16
	consumerTag      string // the consumer tag
	consumeArguments string // the encoded arguments of basic.consume
	closed           atomic.Bool

	// These fields describe the message that is currently being received.
	publishTag    uint64 // the sequence number to use in the confirm
	message       published
	publishFlags  byte   // the flags of basic.publish; bit 0 is mandatory
	rawProperties []byte // the encoded properties
	bodySize      int
}

// startFakeBroker starts a broker on a free TCP port. The broker calls onPublish for every message, and
// stops when the test ends.
func startFakeBroker(t testing.TB, onPublish func(c *fakeChannel, tag uint64, m published)) *fakeBroker {
	t.Helper()
	return serveFakeBroker(t, listen(t), onPublish)
}

// serveFakeBroker is like startFakeBroker, but uses the given listener.
func serveFakeBroker(t testing.TB, l net.Listener, onPublish func(c *fakeChannel, tag uint64,
	m published)) *fakeBroker {
	t.Helper()
	b := &fakeBroker{t: t, listener: l, onPublish: onPublish}
	b.serving.Go(b.accept)
	t.Cleanup(func() {
		_ = b.listener.Close()
		b.mu.Lock()
		for _, c := range b.conns {
			_ = c.Close()
		}
		b.mu.Unlock()
		b.serving.Wait()
	})
	return b
}

func (b *fakeBroker) uri() string { return "amqp://user:password@" + b.listener.Addr().String() + "/" }

// received returns the messages that have been published so far, including duplicates.
func (b *fakeBroker) received() []published {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append([]published(nil), b.receivedMessages...)
}

// settlements returns the acks, nacks and rejects that consumers have sent. For example, "1: ack 3" means
// that delivery 3 was acknowledged on connection 1. A basic.reject is listed as "requeue" if its requeue
// flag is set, and as "reject" otherwise.
func (b *fakeBroker) settlements() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append([]string(nil), b.settlementLog...)
}

func (b *fakeBroker) recordSettlement(c *fakeChannel, action string, args []byte) {
	tag := binary.BigEndian.Uint64(args)
	b.mu.Lock()
	b.settlementLog = append(b.settlementLog, fmt.Sprintf("%d: %s %d", c.connNumber, action, tag))
	b.mu.Unlock()
	if b.onSettle != nil {
		b.onSettle(c, action, tag)
	}
}

// limitChannels makes the broker close any connection that opens more than limit channels.
func (b *fakeBroker) limitChannels(limit int) {
	var mu sync.Mutex
	openChannels := map[int]int{}
	b.onChannelOpen = func(c *fakeChannel) bool {
		mu.Lock()
		defer mu.Unlock()
		openChannels[c.connNumber]++
		if openChannels[c.connNumber] > limit {
			c.closeConnection(530, "NOT_ALLOWED - number of channels opened for user 'u' has reached the maximum "+
				"allowed user limit of "+strconv.Itoa(limit))
			return false
		}
		return true
	}
	b.onChannelClose = func(c *fakeChannel) {
		mu.Lock()
		defer mu.Unlock()
		openChannels[c.connNumber]--
	}
}

// connections returns the number of connections that the broker has accepted.
func (b *fakeBroker) connections() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.conns)
}

func (b *fakeBroker) accept() {
	for {
		conn, err := b.listener.Accept()
		if err != nil {
			return
		}
		b.mu.Lock()
		c := &fakeConn{Conn: conn, connNumber: len(b.conns) + 1}
		b.conns = append(b.conns, c)
		b.mu.Unlock()
		closed := make(chan struct{})
		b.serving.Go(func() {
			defer b.closedConns.Add(1)
			defer close(closed)
			defer c.Close()
			_ = b.serve(c) // returns an error when the connection closes
			if b.onDisconnect != nil {
				b.onDisconnect(c)
			}
		})
		b.serving.Go(func() { c.sendHeartbeats(closed, &b.muteHeartbeats) })
	}
}

// sendHeartbeats sends a heartbeat frame (type 8) every two seconds, unless mute is true. It returns when
// the connection ends, which is signalled through closed.
func (c *fakeConn) sendHeartbeats(closed <-chan struct{}, mute *atomic.Bool) {
	ticker := time.NewTicker(2 * time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			if mute.Load() {
				continue
			}
			c.mu.Lock()
			c.writeFrame(8, 0, nil)
			c.mu.Unlock()
		case <-closed:
			return
		}
	}
}

// serve handles one connection until it is closed.
func (b *fakeBroker) serve(c *fakeConn) error {
	r := bufio.NewReader(c)
	if _, err := io.ReadFull(r, make([]byte, len("AMQP\x00\x00\x09\x01"))); err != nil {
		return err
	}
	if b.onAccept != nil {
		if err := b.onAccept(c); err != nil {
			return err
		}
	}
	var start []byte
	start = append(start, 0, 9) // version
	start = appendLong(start, b.serverProperties(c))
	start = appendLong(appendLong(start, "PLAIN"), "en_US")
	c.send(0, connectionStart, start)

	channels := make(map[uint16]*fakeChannel)
	// finishMessage records a message that has been received in full, and passes it to onPublish.
	finishMessage := func(ch *fakeChannel) {
		if ch.closed.Load() {
			return
		}
		ch.publishTag++
		ch.message.conn = c.connNumber
		b.mu.Lock()
		b.receivedMessages = append(b.receivedMessages, ch.message)
		b.mu.Unlock()
		b.onPublish(ch, ch.publishTag, ch.message)
	}
	for {
		kind, channelID, payload, err := readFrame(r)
		if err != nil {
			return err
		}
		ch := channels[channelID]
		if ch == nil {
			ch = &fakeChannel{fakeConn: c, id: channelID}
			channels[channelID] = ch
		}
		switch kind {
		case 1: // method
			b.handleMethod(ch, binary.BigEndian.Uint32(payload), payload[4:])
			if m := binary.BigEndian.Uint32(payload); m == channelClose || m == channelCloseOk {
				delete(channels, channelID)
			}
		case 2: // content header
			// The payload contains the class and weight (4 bytes), the body size (8 bytes) and the properties.
			ch.bodySize = int(binary.BigEndian.Uint64(payload[4:]))
			ch.message.id = messageID(payload[12:])
			ch.rawProperties = payload[12:]
			if ch.bodySize == 0 {
				finishMessage(ch)
			}
		case 3: // body
			ch.message.body += string(payload)
			if len(ch.message.body) == ch.bodySize {
				finishMessage(ch)
			}
		}
	}
}

// handleMethod responds to one method frame.
func (b *fakeBroker) handleMethod(ch *fakeChannel, method uint32, args []byte) {
	if b.beforeMethod != nil {
		b.beforeMethod(ch, method)
	}
	switch method {
	case connectionStartOk:
		b.logins.Add(1)
		if b.password != "" && !bytes.Contains(args, []byte("\x00"+b.password)) {
			ch.closeConnection(403, "ACCESS_REFUSED - Login was refused using authentication mechanism PLAIN")
			return
		}
		// Offer 2,047 channels, frames of 128 KiB and a heartbeat interval of 60 s.
		tune := binary.BigEndian.AppendUint16(nil, 2047)
		tune = binary.BigEndian.AppendUint32(tune, 131072)
		ch.sendMethod(connectionTune, binary.BigEndian.AppendUint16(tune, 60))
	case connectionTuneOk, connectionCloseOk:
	case connectionOpen:
		ch.sendMethod(connectionOpenOk, []byte{0})
	case connectionClose:
		ch.sendMethod(connectionCloseOk, nil)
	case channelOpen:
		if b.onChannelOpen != nil && !b.onChannelOpen(ch) {
			return
		}
		ch.sendMethod(channelOpenOk, []byte{0, 0, 0, 0})
	case channelClose:
		if b.onChannelClose != nil {
			b.onChannelClose(ch)
		}
		ch.closed.Store(true) // like a real broker, send no confirm after channel.close-ok
		ch.sendMethod(channelCloseOk, nil)
	case channelCloseOk:
	case confirmSelect:
		ch.publishTag = 0
		ch.sendMethod(confirmSelectOk, nil)
	case basicPublish:
		ch.message = published{}
		// The first two bytes of the arguments are reserved.
		ch.message.exchange, args = takeShort(args[2:])
		ch.message.routingKey, args = takeShort(args)
		ch.publishFlags = args[0]
	case basicQos:
		ch.sendMethod(basicQosOk, nil)
	case basicConsume:
		_, args = takeShort(args[2:]) // the queue
		ch.consumerTag, args = takeShort(args)
		ch.consumeArguments = string(args[1:])
		if b.onSubscribe != nil && !b.onSubscribe(ch) {
			return
		}
		ch.sendMethod(basicConsumeOk, appendShort(nil, ch.consumerTag))
		b.afterSubscribe(ch)
	case basicCancel:
		if b.onCancel != nil {
			b.onCancel(ch)
		}
		ch.sendMethod(basicCancelOk, appendShort(nil, ch.consumerTag))
	case queueDeclare:
		if b.onDeclare != nil && !b.onDeclare(ch) {
			return
		}
		var messages uint32
		if b.messageCount != nil {
			messages = b.messageCount()
		}
		declareOk := binary.BigEndian.AppendUint32(appendShort(nil, "q"), messages)
		ch.sendMethod(queueDeclareOk, binary.BigEndian.AppendUint32(declareOk, 1)) // one consumer
	case basicAck:
		b.recordSettlement(ch, "ack", args)
	case basicReject:
		// The requeue flag follows the eight-byte delivery tag.
		b.recordSettlement(ch, map[byte]string{0: "reject", 1: "requeue"}[args[8]], args)
	case basicNack:
		b.recordSettlement(ch, "nack", args)
	default: // including basic.get, which no client may send
		b.t.Errorf("unexpected method %d.%d", method>>16, method&0xffff)
	}
}

// serverProperties returns the encoded server properties for connection.start.
func (b *fakeBroker) serverProperties(c *fakeConn) string {
	var table []byte
	if b.nodeName != nil {
		table = appendLong(append(appendShort(table, "node"), 'S'), b.nodeName(c.connNumber))
	}
	if b.majority != nil {
		table = appendLong(append(appendShort(table, "majority"), 'S'), b.majority())
		table = appendLong(append(appendShort(table, "delivery_limits"), 'S'), "explicit")
	}
	if b.version != "" {
		table = appendLong(append(appendShort(table, "version"), 'S'), b.version)
	}
	return string(table)
}

// openConnections returns the number of connections that are still open.
func (b *fakeBroker) openConnections() int { return b.connections() - int(b.closedConns.Load()) }

// messageID extracts the message ID from encoded properties. Each flag bit marks a property that is
// present, from the content type (bit 15) to the message ID (bit 7). The loop reads each string property
// into id, so after the last round id is the message ID, or empty if there is none.
func messageID(properties []byte) (id string) {
	flags := binary.BigEndian.Uint16(properties)
	rest := properties[2:]
	for bit := 15; bit >= 7; bit-- {
		if flags&(1<<bit) == 0 {
			id = ""
			continue
		}
		switch bit {
		case 13: // headers
			rest = rest[4+binary.BigEndian.Uint32(rest):]
		case 12, 11: // delivery mode, priority
			rest = rest[1:]
		default:
			id, rest = takeShort(rest)
		}
	}
	return id
}

func (c *fakeChannel) ack(tag uint64)  { c.confirm(basicAck, tag, false) }
func (c *fakeChannel) nack(tag uint64) { c.confirm(basicNack, tag, false) }

// confirm sends an ack or a nack for one message or, if multiple is true, for all messages up to tag.
func (c *fakeChannel) confirm(method uint32, tag uint64, multiple bool) {
	c.mu.Lock() // keeps channel.close-ok from being written between the check and the confirm
	defer c.mu.Unlock()
	if c.closed.Load() {
		return
	}
	bits := byte(0)
	if multiple {
		bits = 1
	}
	args := append(binary.BigEndian.AppendUint64(nil, tag), bits)
	c.writeFrame(1, c.id, append(binary.BigEndian.AppendUint32(nil, method), args...))
}

// returnUnroutable sends basic.return for a message. A real broker does this before it sends the ack.
func (c *fakeChannel) returnUnroutable(m published) {
	// 312 is the reply code for NO_ROUTE.
	args := binary.BigEndian.AppendUint16(nil, 312)
	args = appendShort(appendShort(appendShort(args, "NO_ROUTE"), m.exchange), m.routingKey)
	c.sendContent(basicReturn, args, m.id)
}

// deliver sends a message to the consumer.
func (c *fakeChannel) deliver(tag uint64, id string) {
	args := binary.BigEndian.AppendUint64(appendShort(nil, c.consumerTag), tag)
	args = append(args, 0, 0, 0) // not redelivered, no exchange, no routing key
	c.sendContent(basicDeliver, args, id)
}

// deliverRaw delivers a message with the given encoded properties and body to the consumer.
func (c *fakeChannel) deliverRaw(tag uint64, properties []byte, body string) {
	args := binary.BigEndian.AppendUint64(appendShort(nil, c.consumerTag), tag)
	args = append(args, 0, 0, 0) // not redelivered, no exchange, no routing key
	// The content header starts with the class (60, basic), the weight (0) and the size of the body.
	header := binary.BigEndian.AppendUint64([]byte{0, 60, 0, 0}, uint64(len(body)))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeFrame(1, c.id, append(binary.BigEndian.AppendUint32(nil, basicDeliver), args...))
	c.writeFrame(2, c.id, append(header, properties...))
	if body != "" {
		c.writeFrame(3, c.id, []byte(body))
	}
}

// redeliver delivers a message with the header x-delivery-count set to failures.
func (c *fakeChannel) redeliver(tag uint64, id string, failures int) {
	const headersAndID = 1<<13 | 1<<7
	// The type tag 'l' marks a 64-bit integer.
	table := append(appendShort(nil, "x-delivery-count"), 'l')
	table = binary.BigEndian.AppendUint64(table, uint64(failures))
	properties := appendLong(binary.BigEndian.AppendUint16(nil, headersAndID), string(table))
	c.deliverRaw(tag, appendShort(properties, id), "")
}

// sendContent sends a method followed by a message that has an ID and no body.
func (c *fakeChannel) sendContent(method uint32, args []byte, id string) {
	header := append([]byte{0, 60, 0, 0}, make([]byte, 8)...) // class, weight, no body
	header = appendShort(append(header, 0, 1<<7), id)         // only the message id
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeFrame(1, c.id, append(binary.BigEndian.AppendUint32(nil, method), args...))
	c.writeFrame(2, c.id, header)
}

// cancelConsumer sends basic.cancel, as a real broker does when the queue is deleted.
func (c *fakeChannel) cancelConsumer() {
	c.sendMethod(basicCancel, append(appendShort(nil, c.consumerTag), 1))
}

// closeChannel closes the channel with an exception.
func (c *fakeChannel) closeChannel(code uint16, text string) {
	c.closed.Store(true) // drop any messages that are still in flight
	args := appendShort(binary.BigEndian.AppendUint16(nil, code), text)
	// The last four bytes name basic.publish (class 60, method 40) as the method that failed.
	c.sendMethod(channelClose, append(args, 0, 60, 0, 40))
}

// closeConnection closes the connection with an exception.
func (c *fakeConn) closeConnection(code uint16, text string) {
	args := appendShort(binary.BigEndian.AppendUint16(nil, code), text)
	// As in closeChannel, the last four bytes name basic.publish as the method that failed.
	c.send(0, connectionClose, append(args, 0, 60, 0, 40))
}

func (c *fakeConn) block()   { c.send(0, connectionBlocked, appendShort(nil, "low on memory")) }
func (c *fakeConn) unblock() { c.send(0, connectionUnblocked, nil) }

func (c *fakeChannel) sendMethod(method uint32, args []byte) { c.send(c.id, method, args) }

func (c *fakeConn) send(channel uint16, method uint32, args []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeFrame(1, channel, append(binary.BigEndian.AppendUint32(nil, method), args...))
}

// writeFrame writes a frame of the given kind: 1 for a method, 2 for a content header, 3 for a body, or 8
// for a heartbeat. Every frame ends with the byte 0xCE. writeFrame ignores errors, because the read loop in
// serve detects a closed connection.
func (c *fakeConn) writeFrame(kind byte, channel uint16, payload []byte) {
	frame := binary.BigEndian.AppendUint16([]byte{kind}, channel)
	frame = binary.BigEndian.AppendUint32(frame, uint32(len(payload)))
	_, _ = c.Write(append(append(frame, payload...), 0xCE))
}

func readFrame(r io.Reader) (kind byte, channel uint16, payload []byte, err error) {
	var header [7]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, 0, nil, err
	}
	payload = make([]byte, binary.BigEndian.Uint32(header[3:])+1) // includes the frame-end byte
	if _, err := io.ReadFull(r, payload); err != nil {
		return 0, 0, nil, err
	}
	return header[0], binary.BigEndian.Uint16(header[1:]), payload[:len(payload)-1], nil
}

// appendShort appends s as an AMQP short string, which has a one-byte length.
func appendShort(b []byte, s string) []byte { return append(append(b, byte(len(s))), s...) }

// appendLong appends s as an AMQP long string, which has a four-byte length.
func appendLong(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...)
}

// takeShort decodes the AMQP short string at the start of b, and also returns the bytes that follow it.
func takeShort(b []byte) (s string, rest []byte) { return string(b[1 : 1+b[0]]), b[1+b[0]:] }

// listen listens on a free port.
func listen(t testing.TB) net.Listener {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return listener
}
