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

	"warren/clients"
	"warren/clients/metrics"
	"warren/internal/httpserver"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/traffic"
)

// produceFlags is what the flags of `warren produce` say.
type produceFlags struct {
	*options
	endpoints  endpoints
	count      int
	rate       float64
	size       string
	window     int
	timeout    time.Duration
	exchange   string
	routingKey string
	queue      string
	affinity   bool
	metrics    string
}

func newProduce(opts *options) *cobra.Command { return (&produceFlags{options: opts}).command() }

func (p *produceFlags) command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "produce",
		Short: "Publish messages and say what became of each",
		Long: "Publish messages, wait for the broker's confirm of each, and say what became of them. It " +
			"reconnects when a\nconnection is lost.\n\nThe first interrupt stops publishing and waits for open " +
			"confirms. The second one ends it at once.\nThe exit status is 1 if any message was not confirmed.",
		Example: "  warren produce --count 100 --rate 10 --size 1KiB\n  warren produce --count 0 --rate 1000 " +
			"--direct\n  warren produce --queue orders --json",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !cmd.Flags().Changed("exchange") && !cmd.Flags().Changed("routing-key") {
				p.queue = cmp.Or(p.queue, initialQueue())
			}
			return p.run(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	p.endpoints.register(flags)
	flags.IntVar(&p.count, "count", 100, "how many messages; 0 for no end")
	flags.Float64Var(&p.rate, "rate", 10, "messages per second; 0 for as fast as they are confirmed")
	flags.StringVar(&p.size, "size", "", "pad each message to `SIZE`, such as 1KiB")
	flags.IntVar(&p.window, "window", 256, "how many messages may wait for their confirms at once")
	flags.DurationVar(&p.timeout, "timeout", 30*time.Second,
		"how long to try a message before it is reported as not confirmed")
	flags.StringVar(&p.exchange, "exchange", topology.DefaultExchange, "exchange to publish to")
	flags.StringVar(&p.routingKey, "routing-key", topology.DefaultRoutingKey, "routing key")
	flags.StringVar(&p.queue, "queue", "", "publish to this queue by its name, not through an exchange")
	flags.BoolVar(&p.affinity, "affinity", true,
		"connect to the node that leads the queue (ignored with --url, --exchange or --routing-key)")
	flags.StringVar(&p.metrics, "metrics", "",
		"serve Prometheus metrics at `ADDRESS`, such as 192.0.2.1:9100")
	cmd.MarkFlagsMutuallyExclusive("queue", "exchange")
	cmd.MarkFlagsMutuallyExclusive("queue", "routing-key")
	return cmd
}

func (p *produceFlags) run(ctx context.Context, out, errOut io.Writer) error {
	size, err := p.validate()
	if err != nil {
		return err
	}
	urls, outputs, err := p.endpoints.resolve(ctx, p.options)
	if err != nil {
		return err
	}
	config, err := tlsConfig(outputs)
	if err != nil {
		return err
	}
	var locate clients.Locator
	if queue := p.soleQueue(); p.affinity && queue != "" && outputs != nil {
		c, err := cluster.Open(*outputs)
		if err != nil {
			return err
		}
		defer c.Close()
		const vhost = "/" // that of the stack's URLs
		locate = c.Locate(vhost, queue)
	}
	collector, registry := metrics.NewCollector(), prometheus.NewRegistry()
	registry.MustRegister(collector)
	stopServing, err := serveAt(ctx, p.metrics, promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	if err != nil {
		return fmt.Errorf("--metrics: %w", err)
	}
	defer stopServing()
	producer, err := clients.NewProducer(urls, clients.WithWindow(p.window),
		clients.WithPublishTimeout(p.timeout), clients.WithPublishHook(collector.TimeConfirms),
		clients.WithConnectionName("warren produce"), clients.WithLogger(stateLogger(errOut)),
		clients.WithAffinity(locate),
		clients.WithTLSConfig(config))
	if err != nil {
		return err
	}
	collector.AddProducer("warren produce", producer)
	stopLive := p.live(out, func() string { return producerLine(producer.Stats()) })
	summary, publishErr := traffic.Produce(ctx, producer, p.count, p.rate, func(n int) clients.Message {
		return clients.Message{
			Exchange: p.exchange, RoutingKey: p.routingKey, ContentType: "application/json",
			Body: sampleMessage(n, size),
		}
	})
	// Publishing has its own deadline, which all that is in flight meets.
	closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.timeout+5*time.Second)
	defer cancel()
	closeErr := producer.Close(closeCtx)
	stopLive()
	err = p.print(out, summary, func() error { return printSummary(out, summary) })
	return cmp.Or(publishErr, closeErr, summary.Err(), err)
}

// serveAt answers requests at an address, if there is one, until it is stopped.
func serveAt(ctx context.Context, address string, handler http.Handler) (stop func(), err error) {
	if address == "" {
		return func() {}, nil
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	ctx, stop = context.WithCancel(context.WithoutCancel(ctx)) // what is in flight still counts
	go func() { _ = httpserver.Serve(ctx, listener, handler) }()
	return stop, nil
}

// validate checks the flags and returns the size in bytes.
func (p *produceFlags) validate() (size int, err error) {
	err = errors.Join(notNegative("count", p.count), notNegative("rate", p.rate),
		positive("timeout", p.timeout))
	if err != nil {
		return 0, err
	}
	if p.queue != "" {
		p.exchange, p.routingKey = "", p.queue
	}
	if p.size == "" {
		return 0, nil
	}
	bytes, err := units.RAMInBytes(p.size)
	if err != nil {
		return 0, fmt.Errorf("--size: %w", err)
	}
	return int(bytes), nil
}

// soleQueue is the queue that all messages go to, as far as the flags tell; empty if they do not.
func (p *produceFlags) soleQueue() string {
	switch {
	case p.exchange == "":
		return p.routingKey
	case p.exchange == topology.DefaultExchange && p.routingKey == topology.DefaultRoutingKey:
		return topology.DefaultQueue
	}
	return ""
}

// sampleMessage is the n-th message, as the tutorial's producer sends it, padded to at least size bytes.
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
		Timestamp: time.Now().Format("2006-01-02T15:04:05.000000"), // as Python's isoformat
		Priority:  rand.IntN(10) + 1,
	}
	body, err := json.Marshal(message)
	const withPadding = len(`,"padding":""`)
	if missing := size - len(body) - withPadding; err == nil && missing > 0 {
		message.Padding = strings.Repeat("x", missing)
		body, err = json.Marshal(message)
	}
	if err != nil {
		panic(err) // numbers and strings always marshal
	}
	return body
}

// printSummary shows the account as a sum.
func printSummary(out io.Writer, s *traffic.Summary) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	row := func(what string, n int64) { fmt.Fprintf(table, "%s\t%d\t\n", what, n) }
	fmt.Fprintln(table)
	row("asked for", s.Asked)
	row("= confirmed", s.Confirmed)
	row("+ returned (unroutable)", s.Returned)
	row("+ nacked (queue full)", s.Nacked)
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

// producerLine is the live line.
func producerLine(s clients.ProducerStats) string {
	return fmt.Sprintf("asked for %d, confirmed %d, returned %d, channel exceptions %d, unconfirmed %d, "+
		"in flight %d; repeated %d, negative confirms %d, reconnects %d",
		s.Accepted, s.Confirmed, s.Returned, s.ChannelExceptions, s.Unconfirmed, s.InFlight,
		max(0, s.Published-s.Accepted), s.NegativeConfirms, s.Reconnects)
}
