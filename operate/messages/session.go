package messages

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"warren/internal/engine"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
)

const (
	// callTimeout is the timeout for one request to warren_transfer, the Erlang module that Warren loads into
	// a node to move messages. That module itself stops waiting for a queue after 30 seconds.
	callTimeout = 90 * time.Second
	// cancelGrace is how long a request may continue after its context is canceled. Letting a publish and its
	// acknowledgement finish means that Ctrl-C causes no duplicates.
	cancelGrace = 10 * time.Second
	// maxResponse is the maximum size of a response in bytes. RabbitMQ can be configured to accept messages of
	// 512 MiB, and a response can contain the body twice.
	maxResponse = 1100 << 20
	// maxBlobs is the maximum number of blobs in a response, which is two for each message of a batch. Every
	// request and response consists of one frame of JSON, followed by its blobs, which are frames of binary
	// data such as a message body. A frame is a 32-bit length followed by that many bytes.
	maxBlobs = 2 * maxBatch
)

// session is a connection to the warren_transfer module on one node. When it closes, the node requeues the
// messages that the session has received but not acknowledged.
type session struct {
	conn   net.Conn
	reader *bufio.Reader
	writer *bufio.Writer
	// remainingBytes is the number of bytes that may still be read for the current response.
	remainingBytes int64
}

// openSession loads the warren_transfer module into the node that runs in the given container, and connects
// to that module.
func openSession(
	ctx context.Context, docker *engine.Client, container string, evaluate erlang.Evaluator,
) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var listener struct {
		Port  int
		Token string
	}
	if err := erlang.Transfer("listen", nil).Run(ctx, evaluate, &listener); err != nil {
		return nil, fmt.Errorf("RabbitMQ is not running, or cannot load Warren's Erlang module: %w", err)
	}
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(listener.Port))
	conn, err := docker.Dial(context.WithoutCancel(ctx), container, address)
	if err != nil {
		return nil, err
	}
	s := newSession(conn)
	// The token authenticates the session. It is buffered, and is sent together with the first request.
	if err := s.writeFrame([]byte(listener.Token)); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return s, nil
}

func newSession(conn net.Conn) *session {
	const bufferSize = 256 << 10
	return &session{
		conn: conn, reader: bufio.NewReaderSize(conn, bufferSize), writer: bufio.NewWriterSize(conn, bufferSize),
	}
}

// request contains the fields of a request, other than its operation and its blobs.
type request map[string]any

// call sends a request, decodes the reply into response unless that is nil, and returns the reply's blobs.
// After an error, the session must not be used again.
func (s *session) call(
	ctx context.Context, op string, fields request, blobs [][]byte, response any,
) ([][]byte, error) {
	if err := s.conn.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = s.conn.SetDeadline(time.Now().Add(cancelGrace)) })
	defer stop()
	if err := s.send(op, fields, blobs); err != nil {
		return nil, fmt.Errorf("the connection to the node was lost: %w", err)
	}
	s.remainingBytes = maxResponse
	text, err := s.readFrame()
	if err != nil {
		return nil, fmt.Errorf("the connection to the node was lost: %w", err)
	}
	var header struct {
		Error string
		// Unsupported is true if the module called a function that this version of RabbitMQ does not have.
		Unsupported bool
		Blobs       int
	}
	if err := json.Unmarshal(text, &header); err != nil {
		return nil, err
	}
	if header.Unsupported {
		return nil, wait.Abort(fmt.Errorf("this version of RabbitMQ is missing a function that Warren needs: %s",
			header.Error))
	}
	if header.Error != "" {
		return nil, fmt.Errorf("the %q request failed in RabbitMQ: %s", op, header.Error)
	}
	if header.Blobs < 0 || header.Blobs > maxBlobs {
		return nil, fmt.Errorf("the node announced %d blobs, which is out of range", header.Blobs)
	}
	received := make([][]byte, header.Blobs)
	for i := range received {
		received[i], err = s.readFrame()
		if err != nil {
			return nil, fmt.Errorf("the connection to the node was lost: %w", err)
		}
	}
	if response == nil {
		return received, nil
	}
	return received, json.Unmarshal(text, response)
}

func (s *session) send(op string, fields request, blobs [][]byte) error {
	if fields == nil {
		fields = request{}
	}
	fields["op"] = op
	fields["blobs"] = len(blobs)
	text, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	for _, frame := range append([][]byte{text}, blobs...) {
		if err := s.writeFrame(frame); err != nil {
			return err
		}
	}
	return s.writer.Flush()
}

func (s *session) writeFrame(frame []byte) error {
	if err := binary.Write(s.writer, binary.BigEndian, uint32(len(frame))); err != nil {
		return err
	}
	_, err := s.writer.Write(frame)
	return err
}

func (s *session) readFrame() ([]byte, error) {
	var size uint32
	if err := binary.Read(s.reader, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	s.remainingBytes -= int64(size)
	if s.remainingBytes < 0 {
		return nil, fmt.Errorf("the node announced a frame of %d bytes, which exceeds the size limit", size)
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(s.reader, frame)
	return frame, err
}
