package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Config contains the settings for a connection.
type Config struct {
	Name      string        // shown in the management UI
	TLS       *tls.Config   // for amqps endpoints
	Heartbeat time.Duration // the AMQP heartbeat interval
	// Shared is true if several producers and consumers can use the connection. Such a connection stays open
	// even while nothing uses it.
	Shared bool
	// Handshake receives the response time whenever data arrives during the handshake.
	Handshake *Latency
	// Network opens the network connection.
	Network func(ctx context.Context, network, address string) (net.Conn, error)
	// Channels remembers the broker's channel limit across connections.
	Channels *ChannelLimit
	// Limiter limits the concurrent attempts per endpoint.
	Limiter *DialLimiter
}

// Dial connects to an endpoint and logs in. It waits until ctx is done.
func Dial(ctx context.Context, e Endpoint, cfg Config) (*Conn, error) {
	properties := amqp.NewConnectionProperties()
	properties["connection_name"] = cfg.Name
	conn, s, err := handshake(ctx, e, cfg, amqp.Config{
		SASL: e.authentication(properties), Heartbeat: cfg.Heartbeat, Properties: properties,
	})
	if err != nil {
		return nil, err
	}
	return newConn(e, conn, s, cfg), nil
}

// ReadProperty returns a server property of the node behind an endpoint, or an empty string if the node has
// no such property. It hangs up before the login, so it needs no credentials and counts against no limit.
func ReadProperty(ctx context.Context, e Endpoint, cfg Config, name string) (string, error) {
	conn, _, err := handshake(ctx, e, cfg, amqp.Config{SASL: []amqp.Authentication{}})
	if !errors.Is(err, amqp.ErrSASL) { // without a mechanism, amqp091-go stops after the broker's greeting
		return "", err
	}
	value, _ := conn.Properties[name].(string)
	return value, nil
}

// handshake waits for a slot from the limiter, and calls amqp.DialConfig. That function does not accept a
// context and could wait forever, so handshake closes the socket when ctx is done, and after any error.
func handshake(
	ctx context.Context, e Endpoint, cfg Config, settings amqp.Config,
) (*amqp.Connection, *socket, error) {
	release, err := cfg.Limiter.acquire(ctx, e.address())
	if err != nil {
		return nil, nil, fmt.Errorf("waiting for other attempts to connect to this endpoint: %w", err)
	}
	defer release()
	conn, err := cfg.Network(ctx, "tcp", e.address())
	if err != nil {
		return nil, nil, err
	}
	s := &socket{Conn: conn, handshake: cfg.Handshake}
	settings.TLSClientConfig = cfg.TLS.Clone()
	settings.Dial = func(string, string) (net.Conn, error) { return s, nil }
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	opened, err := amqp.DialConfig(e.raw, settings)
	if !stop() {
		err = fmt.Errorf("no response: %w", context.Cause(ctx))
	}
	if err != nil {
		_ = s.Close()
	}
	return opened, s, err
}
