package doctor

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/topology"
)

const (
	// clientName is the name of the doctor's connections, and the prefix of its temporary queues.
	clientName = "warren-doctor"
	// clientTimeout limits one test connection, including everything that is done with it.
	clientTimeout = 15 * time.Second
	// maxLogins limits the combinations of user and virtual host that are tried on each endpoint.
	maxLogins = 25
)

var errNoResponse = fmt.Errorf("no response within %s", clientTimeout)

// login is a user in a virtual host.
type login struct {
	user, password, vhost string
	// isLimited is true if the login must use one connection at a time, to leave the others to applications.
	isLimited bool
	// sendsMessage is true if the login also sends itself a message, on the endpoints that accept one.
	sendsMessage bool
}

// endpoint is an address at which clients connect.
type endpoint struct {
	// name is the name of a node, the container of a load balancer, or the virtual address.
	name, url string
	// acceptsMessage is true if a login may send itself a message.
	acceptsMessage bool
}

// clientFailure is a test connection that was not served.
type clientFailure struct{ endpoint, user, vhost, reason string }

// limits contains the limits of a user or a virtual host, such as "max-connections".
type limits map[string]int64

// has reports whether a limit is set. A negative value means that there is no limit.
func (l limits) has(key string) bool {
	value, set := l[key]
	return set && value >= 0
}

func (l limits) restrictClients() bool { return l.has("max-connections") || l.has("max-channels") }

// account is a user whose password is in the stack outputs. The management API fills in the exported fields.
type account struct {
	// url is the user's AMQP URL in the stack outputs, if any.
	name, password, url string
	permissions         []struct{ VHost string }
	Tags                []string
	Limits              limits
}

// isClient reports whether the user is meant to connect with AMQP. A user with tags but no permissions only
// uses the management API.
func (a account) isClient() bool {
	isManagementTag := func(tag string) bool {
		return slices.Contains([]string{"management", "policymaker", "monitoring", "administrator"}, tag)
	}
	return len(a.permissions) > 0 || !slices.ContainsFunc(a.Tags, isManagementTag)
}

// addLogins adds the logins that should work: each user's URL, and a login to every other virtual host. It
// omits the users and virtual hosts with a limit on their clients, because a test could take the last
// connection from an application.
func addLogins(logins []login, accounts []account, vhostLimits map[string]limits) []login {
	add := func(a account, vhost string) {
		if len(logins) < maxLogins && !a.Limits.restrictClients() && !vhostLimits[vhost].restrictClients() {
			logins = append(logins, login{user: a.name, password: a.password, vhost: vhost})
		}
	}
	for _, a := range accounts {
		if uri, err := amqp.ParseURI(a.url); err == nil && a.isClient() {
			add(a, uri.Vhost)
		}
	}
	for _, a := range accounts {
		for _, p := range a.permissions {
			if !slices.ContainsFunc(logins, func(l login) bool { return l.vhost == p.VHost }) {
				add(a, p.VHost)
			}
		}
	}
	return logins
}

// endpoints returns the endpoints that appear to accept clients. Other rules report the rest.
func (s *Status) endpoints(outputs topology.Outputs) []endpoint {
	// RabbitMQ is slow to notice that a blocked publisher has disconnected, and cannot delete a queue without
	// a majority. The message is not sent if it is already known that it would leave something behind.
	alarm := slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return n.MemoryAlarm || n.DiskAlarm })
	var endpoints []endpoint
	for i, n := range s.Nodes {
		if n.AMQP && i < len(outputs.AMQPURLs) {
			hasMajority := 2*len(n.Running) > len(n.Members)
			endpoints = append(endpoints, endpoint{n.Name, outputs.AMQPURLs[i], hasMajority && !alarm})
		}
	}
	if len(endpoints) == 0 {
		return nil
	}
	for i, b := range s.LoadBalancers {
		if b.State == stateRunning && i < len(outputs.BalancedAMQPURLs) {
			endpoints = append(endpoints, endpoint{name: b.Container, url: outputs.BalancedAMQPURLs[i]})
		}
	}
	if outputs.VirtualAddress != "" {
		endpoints = append(endpoints, endpoint{name: outputs.VirtualAddress, url: outputs.AMQPURL})
	}
	return endpoints
}

// tryClients tries every login on every endpoint. It gives up on an endpoint that does not respond.
func tryClients(
	ctx context.Context, config *tls.Config, endpoints []endpoint, logins []login,
) []clientFailure {
	var failures []clientFailure
	for _, l := range logins {
		try := func(e endpoint) error {
			return tryClient(ctx, config, e.url, l, l.sendsMessage && e.acceptsMessage)
		}
		errs := make([]error, len(endpoints))
		var wg sync.WaitGroup
		for i, e := range endpoints {
			wg.Go(func() { errs[i] = try(e) })
			if l.isLimited {
				wg.Wait()
			}
		}
		wg.Wait()

		var responding []endpoint
		for i, e := range endpoints {
			err := errs[i]
			if err != nil && !errors.Is(err, errNoResponse) {
				err = try(e) // The doctor's other connections may have used up a limit.
			}
			if err != nil {
				failures = append(failures, clientFailure{e.name, l.user, l.vhost, err.Error()})
			}
			if !errors.Is(err, errNoResponse) {
				responding = append(responding, e)
			}
		}
		endpoints = responding
	}
	return failures
}

// tryClient connects, opens a channel, and optionally sends itself a message. The error completes a sentence
// about the user, such as "cannot log in: ...".
func tryClient(ctx context.Context, config *tls.Config, url string, l login, sendsMessage bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, clientTimeout, errNoResponse)
	defer cancel()
	socket := &recordingConn{}
	fail := func(step string, err error) error {
		if reason := socket.closeReason(); reason != "" {
			err = errors.New(reason)
		} else if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return fmt.Errorf("cannot %s: %w", step, err)
	}

	uri, err := amqp.ParseURI(url)
	if err != nil {
		return errors.New("cannot connect: the URL in the stack outputs is invalid") // err contains the password.
	}
	dial := new(net.Dialer).DialContext
	if config != nil {
		dial = (&tls.Dialer{Config: config}).DialContext
	}
	socket.Conn, err = dial(ctx, "tcp", net.JoinHostPort(uri.Host, strconv.Itoa(uri.Port)))
	if err != nil {
		return fail("connect", err)
	}
	// Closing the socket is the only way to interrupt amqp091-go. It happens on return at the latest.
	context.AfterFunc(ctx, func() { _ = socket.Close() })

	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName(clientName)
	connection, err := amqp.Open(socket, amqp.Config{
		SASL:  []amqp.Authentication{&amqp.PlainAuth{Username: l.user, Password: l.password}},
		Vhost: l.vhost, Properties: properties, Locale: "en_US", Heartbeat: clientTimeout,
	})
	if err != nil {
		return fail("log in", err)
	}
	defer connection.Close()
	channel, err := connection.Channel()
	if err != nil {
		return fail("open a channel", err)
	}
	if !sendsMessage {
		return nil
	}
	// RabbitMQ deletes an exclusive queue with its connection. The dead-letter exchange does not exist, and
	// keeps a policy from passing the message on to an application's queue.
	queue, err := channel.QueueDeclare(clientName+"-"+rand.Text(), false, false, true, false,
		amqp.Table{topology.QueueTypeArgument: topology.ClassicQueue, "x-dead-letter-exchange": clientName})
	if err != nil {
		return fail("declare a queue", err)
	}
	if err := sendToSelf(ctx, connection, channel, queue.Name); err != nil {
		return fail("publish and receive a message", err)
	}
	return nil
}

// sendToSelf publishes a message to a queue, and waits until it has been delivered.
func sendToSelf(ctx context.Context, connection *amqp.Connection, channel *amqp.Channel, queue string) error {
	blocked := connection.NotifyBlocked(make(chan amqp.Blocking, 8))
	closed := channel.NotifyClose(make(chan *amqp.Error, 1))
	deliveries, err := channel.Consume(queue, "", true, false, false, false, nil)
	if err != nil {
		return err
	}
	if err := channel.PublishWithContext(ctx, "", queue, false, false, amqp.Publishing{}); err != nil {
		return err
	}
	select {
	case _, delivered := <-deliveries:
		if delivered {
			return nil
		}
	case b := <-blocked:
		if b.Active {
			return fmt.Errorf("RabbitMQ has blocked the connection: %s", b.Reason)
		}
	}
	if err := <-closed; err != nil {
		return err
	}
	return amqp.ErrClosed
}

// recordingConn keeps what the broker has sent. If RabbitMQ refuses a connection, amqp091-go replaces its
// reason with "no access to this vhost", so the reason has to be taken from the frames.
type recordingConn struct {
	net.Conn
	mu       sync.Mutex
	received []byte
}

func (c *recordingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.received = append(c.received, p[:n]...)
	return n, err
}

// closeReason returns the text of the broker's Connection.Close, or "" if it has sent none. See section 4.2.3
// of the AMQP 0-9-1 specification.
func (c *recordingConn) closeReason() string {
	const (
		methodFrame     = 1
		headerSize      = 7 // type, channel and payload size
		connectionClose = "\x00\x0a\x00\x32"
		textOffset      = 7 // class, method, reply code and text length
	)
	c.mu.Lock()
	defer c.mu.Unlock()
	for frames := c.received; len(frames) > headerSize; {
		end := headerSize + int(binary.BigEndian.Uint32(frames[3:]))
		if end >= len(frames) {
			break
		}
		payload := frames[headerSize:end]
		isClose := frames[0] == methodFrame && bytes.HasPrefix(payload, []byte(connectionClose))
		if isClose && len(payload) > textOffset {
			return string(payload[textOffset:min(len(payload), textOffset+int(payload[textOffset-1]))])
		}
		frames = frames[end+1:]
	}
	return ""
}
