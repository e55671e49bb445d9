package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"warren/clients"
	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/messages"
)

// consumeFlags contains the flags of `warren consume`, and implements the command.
type consumeFlags struct {
	*options
	endpoints endpointFlags
	queue     string
	// count is the number of messages after which to exit, or 0 for no limit.
	count       int
	prefetch    int
	concurrency int
	// dedupSize is the number of recent message IDs to remember in order to skip duplicates.
	dedupSize int
	// processingTime is how long the handler sleeps for each message, to simulate work.
	processingTime time.Duration
	printBodies    bool
	// peek prints messages instead of consuming them.
	peek bool
}

func newConsume(opts *options) *cobra.Command {
	c := &consumeFlags{options: opts}
	cmd := &cobra.Command{
		Use:   "consume",
		Short: "Consume messages from a queue, or look at them",
		Long: `Consume and acknowledge messages from a queue, until you interrupt the command or it has handled
--count messages. The consumer reconnects automatically if its connection is lost.

Without --queue, the command consumes the messages of "warren produce" from the queue
"` + testQueue + `", which it declares if necessary. With --queue, it takes the messages away from
that queue's own consumers.

With --peek, the command prints the properties, headers and bodies of the first --count waiting messages,
ten by default, and leaves them in the queue. That uses up none of their deliveries, but RabbitMQ marks them
as redelivered, and consumers can receive later messages first. A message that is on its last delivery is
replaced with a copy at the end of the queue. Before RabbitMQ 4.3, a queue with a delivery limit is refused.

Press Ctrl-C once to stop receiving and finish the messages in progress. Press it again to exit
immediately.`,
		Example: `  # Consume test messages until interrupted
  warren consume

  # Look at the first three messages of the queue "orders", and leave them there
  warren consume --queue orders --peek --count 3

  # Print the bodies of ten messages from the queue "orders", which removes them from the queue
  warren consume --queue orders --count 10 --print

  # Handle four messages at a time, and skip duplicates
  warren consume --concurrency 4 --dedup 100000`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if c.peek {
				return c.runPeek(cmd)
			}
			return c.run(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	c.endpoints.register(flags)
	flags.StringVar(&c.queue, "queue", testQueue, "`NAME` of the queue to consume from")
	flags.IntVar(&c.count, "count", 0, "exit after handling `N` messages (default: no limit)")
	flags.IntVar(&c.prefetch, "prefetch", 32, "maximum number of unacknowledged messages")
	flags.IntVar(&c.concurrency, "concurrency", 1, "number of messages to handle concurrently")
	flags.IntVar(&c.dedupSize, "dedup", 0,
		"skip a message if its ID matches one of the last `N` handled messages (default: off)")
	flags.DurationVar(&c.processingTime, "processing-time", 0, "simulated processing time for each message")
	flags.BoolVar(&c.printBodies, "print", false,
		"print the body of each message on its own line, with control characters escaped on a terminal")
	flags.BoolVar(&c.peek, "peek", false, "print messages, and leave them in the queue")
	consumerFlags := []string{"url", "direct", "prefetch", "concurrency", "dedup", "processing-time", "print"}
	for _, flag := range consumerFlags {
		cmd.MarkFlagsMutuallyExclusive("peek", flag)
	}
	return cmd
}

// runPeek prints the messages at the head of the queue.
func (c *consumeFlags) runPeek(cmd *cobra.Command) error {
	if c.count < 0 || c.count > messages.MaxPeeked {
		return usageErrorf("--count %d: must be between 1 and %d with --peek", c.count, messages.MaxPeeked)
	}
	target, err := c.open(cmd.Context())
	if err != nil {
		return err
	}
	defer target.Close()
	broker := messages.OnCluster(target)
	defer broker.Close()

	queue := rabbitmq.QueueName{VHost: c.endpoints.virtualHost(), Name: c.queue}
	peeked, err := messages.Peek(cmd.Context(), broker, queue, cmp.Or(c.count, defaultShownMessages))
	if errors.Is(err, messages.ErrNoQueue) {
		return fmt.Errorf("%w. %s", err, c.endpoints.vhostHint("queue"))
	}
	if err != nil {
		return err
	}
	return c.printMessages(cmd.OutOrStdout(), peeked, "No messages are waiting in the queue.")
}

func (c *consumeFlags) run(ctx context.Context, out, errOut io.Writer) error {
	// outputs are the stack's Pulumi outputs, from which the TLS configuration is derived.
	urls, outputs, err := c.endpoints.resolve(ctx, c.options)
	if err != nil {
		return err
	}
	clientTLS, err := tlsConfig(outputs)
	if err != nil {
		return err
	}

	connection := []clients.Option{
		clients.WithConnectionName("warren consume"), clients.WithLogger(connectionLogger(errOut)),
		clients.WithTLSConfig(clientTLS),
	}
	if c.queue == testQueue {
		fmt.Fprintf(errOut, "Consuming test messages from %s. To use another queue, add --queue.\n", testQueue)
		err = declareTestQueue(ctx, urls, connection...)
	} else {
		err = c.checkQueueExists(ctx, urls, connection...)
	}
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	consumer, err := clients.NewConsumer(urls, c.queue, c.handler(out, stop),
		clients.WithPrefetch(c.prefetch), clients.WithConcurrency(c.concurrency),
		clients.WithDeduplication(c.dedupSize),
		clients.WithConnectionName("warren consume"), clients.WithLogger(connectionLogger(errOut)),
		clients.WithTLSConfig(clientTLS))
	if err != nil {
		return err
	}

	stopLive := c.startLiveStats(out, func() string { return consumerProgressLine(consumer.Stats()) })
	start := time.Now()
	runErr := consumer.Run(ctx)
	stopLive()

	stats := consumer.Stats()
	elapsed := time.Since(start).Seconds()
	summary := struct {
		clients.ConsumerStats
		Seconds float64 `json:"durationSeconds"`
	}{stats, elapsed}
	// The summary is printed even after a failure, because it shows how far the consumer got.
	printErr := c.print(out, summary, func() error { return printConsumerSummary(out, stats, elapsed) })
	if runErr != nil {
		return runErr
	}
	return printErr
}

// checkQueueExists fails if the queue is missing, because a consumer would wait for it to be declared. The
// consumer reports any other problem itself, and waits until it is over.
func (c *consumeFlags) checkQueueExists(ctx context.Context, urls []string, options ...clients.Option) error {
	client, err := clients.NewClient(urls, options...)
	if err != nil {
		return err
	}
	defer client.Close(context.WithoutCancel(ctx))
	err = wait.WithTimeout(ctx, cluster.RequestTimeout, func(ctx context.Context) error {
		_, err := client.InspectQueue(ctx, c.queue)
		return err
	})
	if errors.Is(err, clients.ErrQueueNotFound) {
		return fmt.Errorf("%w. %s", err, c.endpoints.vhostHint("queue"))
	}
	return nil
}

// handler returns the message handler that the flags describe. It calls stop after --count messages.
func (c *consumeFlags) handler(out io.Writer, stop func()) clients.Handler {
	var handled atomic.Int64
	isTerminal := terminal.Is(out)
	return func(ctx context.Context, d clients.Delivery) error {
		if c.printBodies {
			if err := printBody(out, d.Body, isTerminal); err != nil {
				return err
			}
		}
		if err := wait.Sleep(ctx, c.processingTime); err != nil {
			return err
		}
		if handled.Add(1) == int64(c.count) {
			stop()
		}
		return nil
	}
}

// printBody prints the body of a message. A terminal would act on its control characters, whereas a program
// needs the bytes as they are.
func printBody(out io.Writer, body []byte, isTerminal bool) error {
	text := string(body)
	if isTerminal {
		text = terminal.Escape(text)
	}
	_, err := fmt.Fprintln(out, text)
	return err
}

// printConsumerSummary prints the number of deliveries, broken down by outcome.
func printConsumerSummary(out io.Writer, s clients.ConsumerStats, seconds float64) error {
	_, err := fmt.Fprintf(out, "\ndelivered %d = handled %d + failed %d + dead-lettered %d + duplicates %d\n"+
		"%d redelivered, %d acknowledgements lost with their connection, %d reconnects, in %.1f s: %.0f handled "+
		"per second\n",
		s.Delivered, s.Handled, s.Failed, s.DeadLettered, s.Duplicates,
		s.Redelivered, s.AcksLost, s.Reconnects, seconds, float64(s.Handled)/seconds)
	return err
}

// consumerProgressLine formats the statistics that are printed every second.
func consumerProgressLine(s clients.ConsumerStats) string {
	return fmt.Sprintf("consumed %d, redelivered %d, duplicates %d, failed %d, reconnects %d",
		s.Handled, s.Redelivered, s.Duplicates, s.Failed, s.Reconnects)
}
