package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"
	"uuid"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/clients"
)

// produceWithWarren generates load with Warren's client library.
func produceWithWarren(ctx context.Context, endpoint, queue string, l load, m *meter) error {
	p, err := clients.NewProducer([]string{endpoint}, clients.WithWindow(l.Window),
		clients.WithConnectionName(connectionName(queue)),
		clients.WithAffinity(l.locate), clients.WithTLSConfig(l.TLS))
	if err != nil {
		return err
	}
	confirmations := make(chan *clients.Confirmation, l.Window)
	confirmsCollected := make(chan struct{})
	go func() {
		defer close(confirmsCollected)
		for c := range confirmations {
			<-c.Done()
			if c.Err() == nil {
				m.countConfirm(c.Latency())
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
	closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer cancel()
	closeErr := p.Close(closeCtx)
	<-confirmsCollected
	if ctx.Err() != nil {
		return nil // Errors caused by the end of the measurement are expected.
	}
	if err != nil {
		return err
	}
	return closeErr
}

// consume acknowledges and discards the messages of a load, until ctx is done.
func consume(ctx context.Context, endpoint, queue string, l load) error {
	handle := func(context.Context, clients.Delivery) error { return nil }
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

// closeTimeout is how long a connection may take to close. A connection that the broker has blocked would
// otherwise never close.
const closeTimeout = 2 * time.Second

// openChannel connects to endpoint, using TLS for an amqps URI, and opens a channel. The caller must close
// the connection.
func openChannel(endpoint, queue string, tlsConfig *tls.Config) (*amqp.Connection, *amqp.Channel, error) {
	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName(connectionName(queue))
	conn, err := amqp.DialConfig(endpoint,
		amqp.Config{Dial: amqp.DefaultDial(5 * time.Second), Properties: properties, TLSClientConfig: tlsConfig})
	if err != nil {
		return nil, nil, fmt.Errorf("connecting with amqp091-go: %w", err)
	}
	channel, err := conn.Channel()
	if err != nil {
		_ = conn.Close() // The channel error is the one to report.
		return nil, nil, fmt.Errorf("opening a channel with amqp091-go: %w", err)
	}
	return conn, channel, nil
}

// produceWithAMQP091 generates load with plain amqp091-go. It publishes the same messages as Warren's client
// and waits for confirms, but it does not reconnect, and its only deadline is for closing the connection.
func produceWithAMQP091(ctx context.Context, endpoint, queue string, l load, m *meter) error {
	conn, channel, err := openChannel(endpoint, queue, l.TLS)
	if err != nil {
		return err
	}
	defer conn.Close()
	// Closing the connection unblocks any call that is still waiting for the broker when ctx is done.
	defer context.AfterFunc(ctx, func() { _ = conn.CloseDeadline(time.Now().Add(closeTimeout)) })()
	if err := channel.Confirm(false); err != nil {
		return fmt.Errorf("enabling confirm mode with amqp091-go: %w", err)
	}
	type inFlight struct {
		confirmation *amqp.DeferredConfirmation
		sent         time.Time
	}
	// window is a semaphore that limits the number of unconfirmed messages. pending passes those messages to
	// the goroutine that waits for their confirms.
	window := make(chan struct{}, l.Window)
	pending := make(chan inFlight, l.Window)
	confirmed := make(chan struct{})
	go func() {
		defer close(confirmed)
		for f := range pending {
			if f.confirmation.Wait() {
				m.countConfirm(time.Since(f.sent))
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
		message.MessageId, message.Timestamp = uuid.New().String(), sent
		var confirmation *amqp.DeferredConfirmation
		if confirmation, err = channel.PublishWithDeferredConfirm("", queue, true, false, message); err != nil {
			break
		}
		pending <- inFlight{confirmation, sent}
	}
	close(pending)
	// Closing the connection ends the wait for the outstanding confirms.
	closeErr := conn.CloseDeadline(time.Now().Add(closeTimeout))
	<-confirmed
	if ctx.Err() != nil {
		return nil // Errors caused by the end of the measurement are expected.
	}
	return errors.Join(err, closeErr)
}
