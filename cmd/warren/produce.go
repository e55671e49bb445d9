package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"text/tabwriter"
	"time"

	units "github.com/docker/go-units"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"warren/clients"
	"warren/clients/metrics"
	"warren/internal/httpserver"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/traffic"
)

// declareTimeout allows for the declaration of a quorum queue on a busy cluster.
const declareTimeout = time.Minute

// produceFlags contains the flags of `warren produce`.
type produceFlags struct {
	*options
	endpoints endpointFlags
	// count is the number of messages to publish, or 0 for no limit.
	count int
	// rate is the number of messages per second, or 0 for no limit.
	rate float64
	// size is the size to pad each message to, such as "1KiB".
	size string
	// window is the maximum number of unconfirmed messages.
	window int
	// timeout is how long a message is retried before it is reported as unconfirmed.
	timeout    time.Duration
	exchange   string
	routingKey string
	queue      string
	// affinity makes the producer connect to the node that hosts the queue's leader.
	affinity bool
	// metricsAddress is the address on which to serve Prometheus metrics, or empty to serve none.
	metricsAddress string
}

func newProduce(opts *options) *cobra.Command { return (&produceFlags{options: opts}).command() }

func (p *produceFlags) command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "produce",
		Short: "Publish test messages and report the outcomes",
		Long: `Publish test messages, wait for the broker to confirm each one, and print a summary of the outcomes.
The producer reconnects automatically if its connection is lost.

By default, the messages go to the queue "` + testQueue + `", which the command declares if necessary, and
which "warren consume" reads. With --queue, --exchange or --routing-key, your applications can receive them.
The defaults of --exchange and --routing-key apply only if you pass the other of those two flags.

Press Ctrl-C once to stop publishing and wait for the outstanding confirms. Press it again to exit
immediately.

The exit status is 1 if any message was not confirmed.`,
		Example: `  # Publish 100 messages to the test queue, at 10 per second
  warren produce

  # Publish 1000 messages of 1 KiB to the queue "orders", as fast as possible
  warren produce --queue orders --count 1000 --size 1KiB --rate 0

  # Publish until interrupted, bypassing the load balancer
  warren produce --count 0 --rate 1000 --direct`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return p.run(cmd) },
	}
	flags := cmd.Flags()
	p.endpoints.register(flags)
	flags.IntVar(&p.count, "count", 100, "number of messages to publish, or 0 for no limit")
	flags.Float64Var(&p.rate, "rate", 10, "messages per second, or 0 to publish as fast as they are confirmed")
	flags.StringVar(&p.size, "size", "", "pad each message to `SIZE`, such as 1KiB")
	flags.IntVar(&p.window, "window", 256, "maximum number of unconfirmed messages")
	flags.DurationVar(&p.timeout, "timeout", 30*time.Second,
		"how long to retry a message before reporting it as unconfirmed; the default grows on a slow broker")
	flags.StringVar(&p.exchange, "exchange", topology.DefaultExchange, "`NAME` of the exchange to publish to")
	flags.StringVar(&p.routingKey, "routing-key", topology.DefaultRoutingKey, "routing `KEY` of the messages")
	flags.StringVar(&p.queue, "queue", "",
		"publish directly to the queue with this `NAME`, instead of to an exchange")
	flags.BoolVar(&p.affinity, "affinity", true,
		"connect to the node that hosts the queue's leader (ignored with --url, --exchange or --routing-key)")
	flags.StringVar(&p.metricsAddress, "metrics", "",
		"serve Prometheus metrics on `ADDRESS`, such as 192.0.2.1:9100")
	cmd.MarkFlagsMutuallyExclusive("queue", "exchange")
	cmd.MarkFlagsMutuallyExclusive("queue", "routing-key")
	return cmd
}

func (p *produceFlags) run(cmd *cobra.Command) error {
	ctx := cmd.Context()
	out := cmd.OutOrStdout()
	size, err := p.validate(cmd.Flags())
	if err != nil {
		return err
	}
	urls, outputs, err := p.endpoints.resolve(ctx, p.options)
	if err != nil {
		return err
	}
	tlsSettings, err := tlsConfig(outputs)
	if err != nil {
		return err
	}

	var locate clients.Locator
	// outputs is nil with --url, because no stack is read then.
	if queue := p.targetQueue(); p.affinity && queue != "" && outputs != nil {
		c, err := cluster.Open(*outputs)
		if err != nil {
			return err
		}
		defer c.Close()
		locate = c.Locate(p.endpoints.virtualHost(), queue)
	}

	collector := metrics.NewCollector()
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector)
	stopServing, err :=
		serveInBackground(ctx, p.metricsAddress, promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	if err != nil {
		return fmt.Errorf("--metrics: %w", err)
	}
	defer stopServing()

	if p.queue == testQueue {
		cmd.PrintErrf("Publishing test messages to %s. To use another queue, add --queue.\n", testQueue)
		err := wait.WithTimeout(ctx, max(p.timeout, declareTimeout), func(ctx context.Context) error {
			return declareTestQueue(ctx, urls, clients.WithConnectionName("warren produce"),
				clients.WithLogger(connectionLogger(cmd.ErrOrStderr())), clients.WithTLSConfig(tlsSettings))
		})
		if err != nil {
			return err
		}
	}

	producerOptions := []clients.ProducerOption{
		clients.WithWindow(p.window), clients.WithPublishHook(collector.TimeConfirms),
		clients.WithConnectionName("warren produce"), clients.WithLogger(connectionLogger(cmd.ErrOrStderr())),
		clients.WithAffinity(locate), clients.WithTLSConfig(tlsSettings),
	}
	if cmd.Flags().Changed("timeout") { // Otherwise the client extends the timeout on a slow broker.
		producerOptions = append(producerOptions, clients.WithPublishTimeout(p.timeout))
	}
	producer, err := clients.NewProducer(urls, producerOptions...)
	if err != nil {
		return err
	}
	collector.AddProducer("warren produce", producer)
	stopLiveStats := p.startLiveStats(out, func() string { return producerProgressLine(producer.Stats()) })
	summary, publishErr := traffic.Produce(ctx, producer, p.count, p.rate, func(n int) clients.Message {
		return clients.Message{
			Exchange: p.exchange, RoutingKey: p.routingKey, ContentType: "application/json",
			Body: sampleMessage(n, size),
		}
	})

	// Every message in flight completes within the publish timeout, so Close needs no deadline.
	closeErr := producer.Close(context.WithoutCancel(ctx))
	stopLiveStats()

	// The summary is printed even after a failure, because it shows what happened to each message.
	printErr := p.print(out, summary, func() error { return printProducerSummary(out, summary) })
	if publishErr != nil {
		return publishErr
	}
	if closeErr != nil {
		return closeErr
	}
	if err := summary.Err(); err != nil {
		return p.withVHostHint(err, summary)
	}
	return printErr
}

// withVHostHint adds advice to the error of a run in which no message has found its exchange or queue.
func (p *produceFlags) withVHostHint(err error, summary *traffic.Summary) error {
	if summary.Confirmed > 0 || summary.Returned+summary.ChannelExceptions == 0 {
		return err
	}
	destination := "exchange"
	if p.exchange == "" {
		destination = "queue"
	}
	return fmt.Errorf("%w. %s", err, p.endpoints.vhostHint(destination))
}

// serveInBackground serves HTTP on address until stop is called. It does nothing if address is empty.
func serveInBackground(ctx context.Context, address string, handler http.Handler) (stop func(), err error) {
	if address == "" {
		return func() {}, nil
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	// Keep serving after an interrupt, because the messages in flight still update the metrics.
	ctx, stop = context.WithCancel(context.WithoutCancel(ctx))
	go func() { _ = httpserver.Serve(ctx, listener, handler) }()
	return stop, nil
}

// validate checks the flags and returns the message size in bytes. It also translates --queue into AMQP's
// nameless default exchange, with the queue's name as the routing key. Without any flag for the destination,
// that queue is testQueue.
func (p *produceFlags) validate(flags *pflag.FlagSet) (size int, err error) {
	err = errors.Join(checkNotNegative("count", p.count), checkNotNegative("rate", p.rate),
		checkPositive("timeout", p.timeout))
	if err != nil {
		return 0, err
	}
	if !flags.Changed("exchange") && !flags.Changed("routing-key") {
		p.queue = cmp.Or(p.queue, testQueue)
	}
	if p.queue != "" {
		p.exchange = ""
		p.routingKey = p.queue
	}
	if p.size == "" {
		return 0, nil
	}
	bytes, err := units.RAMInBytes(p.size)
	if err != nil {
		return 0, usageErrorf("--size: %w", err)
	}
	return int(bytes), nil
}

// targetQueue returns the queue that receives all messages, or "" if the flags do not determine one.
func (p *produceFlags) targetQueue() string {
	switch {
	case p.exchange == "":
		return p.routingKey
	// topology.DefaultExchange is Warren's default for --exchange, and not AMQP's nameless default exchange.
	case p.exchange == topology.DefaultExchange && p.routingKey == topology.DefaultRoutingKey:
		return topology.DefaultQueue
	}
	return ""
}

// sampleMessage returns the JSON body of the nth message, padded to size bytes. The body has the same
// format as the messages of the tutorial's producer.
func sampleMessage(n, size int) []byte {
	message := struct {
		ID        int    `json:"id"`
		Text      string `json:"text"`
		Timestamp string `json:"timestamp"`
		Priority  int    `json:"priority"`
		Padding   string `json:"padding,omitempty"`
	}{
		ID:        n,
		Text:      fmt.Sprintf("Cluster message #%d", n),
		Timestamp: time.Now().Format("2006-01-02T15:04:05.000000"), // the format of Python's isoformat
		Priority:  rand.IntN(10) + 1,
	}
	marshal := func() []byte {
		body, err := json.Marshal(message)
		if err != nil {
			panic(err) // Numbers and strings always marshal.
		}
		return body
	}

	body := marshal()
	const paddingOverhead = len(`,"padding":""`)
	paddingLength := size - len(body) - paddingOverhead
	if paddingLength <= 0 {
		return body
	}
	message.Padding = strings.Repeat("x", paddingLength)
	return marshal()
}

// printProducerSummary prints the number of requested messages, broken down by outcome.
func printProducerSummary(out io.Writer, s *traffic.Summary) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	row := func(label string, n int64) { fmt.Fprintf(table, "%s\t%d\t\n", label, n) }
	fmt.Fprintln(table)
	row("requested", s.Requested)
	row("= confirmed", s.Confirmed)
	row("+ returned (unroutable)", s.Returned)
	row("+ nacked (a queue is unavailable or full)", s.Nacked)
	row("+ refused (channel exception)", s.ChannelExceptions)
	row("+ unconfirmed (outcome unknown)", s.Unconfirmed)
	row("+ not published", s.NotPublished)
	if err := table.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprintf(out, "\nwritten %d times, %d negative confirms, %d reconnects, "+
		"%d moves to the leader's node, in %.1f s: %.0f confirmed per second\n"+
		"confirm latency: median %v, 95%% %v, 99%% %v, slowest %v\n",
		s.Published, s.NegativeConfirms, s.Reconnects, s.Moves, s.Seconds, float64(s.Confirmed)/s.Seconds,
		s.Latency.Median.Round(time.Microsecond), s.Latency.P95.Round(time.Microsecond),
		s.Latency.P99.Round(time.Microsecond), s.Latency.Max.Round(time.Microsecond))
	return err
}

// producerProgressLine formats the statistics that are printed every second.
func producerProgressLine(s clients.ProducerStats) string {
	return fmt.Sprintf("requested %d, confirmed %d, returned %d, channel exceptions %d, unconfirmed %d, "+
		"in flight %d; written %d, negative confirms %d, reconnects %d",
		s.Accepted, s.Confirmed, s.Returned, s.ChannelExceptions, s.Unconfirmed, s.InFlight,
		s.Published, s.NegativeConfirms, s.Reconnects)
}
