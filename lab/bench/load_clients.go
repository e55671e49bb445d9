package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients"
)

// warrenClient is the client of package clients.
type warrenClient struct{}

// Produce implements loadClient.
func (warrenClient) Produce(ctx context.Context, endpoint, queue string, l load, m *meter) error {
	p, err := clients.NewProducer([]string{endpoint}, clients.WithWindow(l.Window),
		clients.WithConnectionName(connectionName(queue)),
		clients.WithAffinity(l.locate), clients.WithTLSConfig(l.TLS))
	if err != nil {
		return err
	}
	confirmations := make(chan *clients.Confirmation, l.Window)
	confirmed := make(chan struct{})
	go func() {
		defer close(confirmed)
		for c := range confirmations {
			<-c.Done()
			if c.Err() == nil {
				m.confirm(c.Latency())
			}
		}
	}()
	message := clients.Message{RoutingKey: queue, Body: l.body()}
	for m.awaitTurn(ctx) {
		var c *clients.Confirmation
		if c, err = p.PublishAsync(ctx, message); err != nil {
			break
		}
		confirmations <- c
	}
	close(confirmations)
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	closed := p.Close(end)
	<-confirmed
	if ctx.Err() != nil {
		return nil // what the end found on its way does not matter
	}
	if err != nil {
		return err
	}
	return closed
}

// Consume implements loadClient.
func (warrenClient) Consume(ctx context.Context, endpoint, queue string, l load, m *meter) error {
	handle := func(context.Context, clients.Delivery) error {
		m.deliver()
		return nil
	}
	c, err := clients.NewConsumer([]string{endpoint}, queue, handle,
		clients.WithPrefetch(l.Window), clients.WithConnectionName(connectionName(queue)),
		clients.WithTLSConfig(l.TLS))
	if err != nil {
		return err
	}
	if err := c.Run(ctx); ctx.Err() == nil {
		return err
	}
	return nil
}

// bareClient is a loop over amqp091-go that does nothing but publish the same messages as Warren's client and
// wait for confirms: no reconnecting, no deadlines but for its end.
type bareClient struct{}

// closeTimeout is how long a connection may take to close. One that the broker has blocked does not.
const closeTimeout = 2 * time.Second

// openChannel connects, over TLS if the endpoint says so, and opens a channel. The caller closes the
// connection.
func openChannel(endpoint, queue string, secure *tls.Config) (*amqp.Connection, *amqp.Channel, error) {
	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName(connectionName(queue))
	conn, err := amqp.DialConfig(endpoint,
		amqp.Config{Dial: amqp.DefaultDial(5 * time.Second), Properties: properties, TLSClientConfig: secure})
	if err != nil {
		return nil, nil, fmt.Errorf("connect with amqp091-go: %w", err)
	}
	channel, err := conn.Channel()
	if err != nil {
		_ = conn.Close() // without a channel it is of no use
		return nil, nil, fmt.Errorf("open a channel with amqp091-go: %w", err)
	}
	return conn, channel, nil
}

// Produce implements loadClient.
func (bareClient) Produce(ctx context.Context, endpoint, queue string, l load, m *meter) error {
	conn, channel, err := openChannel(endpoint, queue, l.TLS)
	if err != nil {
		return err
	}
	defer conn.Close()
	// Whatever waits for the broker when the time is over ends with the connection.
	defer context.AfterFunc(ctx, func() { _ = conn.CloseDeadline(time.Now().Add(closeTimeout)) })()
	if err := channel.Confirm(false); err != nil {
		return fmt.Errorf("select confirm mode with amqp091-go: %w", err)
	}
	type inFlight struct {
		confirmation *amqp.DeferredConfirmation
		sent         time.Time
	}
	window := make(chan struct{}, l.Window)
	flight := make(chan inFlight, l.Window)
	confirmed := make(chan struct{})
	go func() {
		defer close(confirmed)
		for f := range flight {
			if f.confirmation.Wait() {
				m.confirm(time.Since(f.sent))
			}
			<-window
		}
	}()
	message := amqp.Publishing{
		DeliveryMode: amqp.Persistent, ContentType: "application/octet-stream", Body: l.body(),
	}
	for m.awaitTurn(ctx) {
		window <- struct{}{}
		sent := time.Now()
		message.MessageId, message.Timestamp = uuid.NewString(), sent
		var confirmation *amqp.DeferredConfirmation
		if confirmation, err = channel.PublishWithDeferredConfirm("", queue, true, false, message); err != nil {
			break
		}
		flight <- inFlight{confirmation, sent}
	}
	close(flight)
	// the library ends the wait for what is still in flight
	closed := conn.CloseDeadline(time.Now().Add(closeTimeout))
	<-confirmed
	if ctx.Err() != nil {
		return nil // what the end found on its way does not matter
	}
	return errors.Join(err, closed)
}

// Consume implements loadClient.
func (bareClient) Consume(ctx context.Context, endpoint, queue string, l load, m *meter) error {
	conn, channel, err := openChannel(endpoint, queue, l.TLS)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := channel.Qos(l.Window, 0, false); err != nil {
		return fmt.Errorf("set the prefetch with amqp091-go: %w", err)
	}
	deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
	if err != nil {
		return fmt.Errorf("consume with amqp091-go: %w", err)
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case d, open := <-deliveries:
			if !open {
				return errors.New("amqp091-go lost its connection")
			}
			m.deliver()
			if err := d.Ack(false); err != nil {
				return fmt.Errorf("acknowledge with amqp091-go: %w", err)
			}
		}
	}
}
