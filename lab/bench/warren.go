package bench

import (
	"context"

	"warren/clients"
)

// warrenClient is the client of package clients.
type warrenClient struct{}

// Produce implements Client.
func (warrenClient) Produce(ctx context.Context, endpoint, queue string, l loadSpec, m *Meter) error {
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

// Consume implements Client.
func (warrenClient) Consume(ctx context.Context, endpoint, queue string, l loadSpec, m *Meter) error {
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
