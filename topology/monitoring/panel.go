package monitoring

import (
	"strings"
)

// Dashboard is a page of panels. The same definition is used for Grafana and for `warren dashboard`.
type Dashboard struct {
	// Name is used in file names, and Title is displayed.
	Name   string  `json:"name"`
	Title  string  `json:"title"`
	Panels []Panel `json:"panels"`
}

// Panel plots one or more expressions over time.
type Panel struct {
	Title string `json:"title"`
	// Help briefly explains how to read the plot.
	Help    string  `json:"help"`
	Unit    Unit    `json:"unit"`
	Queries []Query `json:"queries"`
}

// Query is a PromQL expression with a legend for its series. The legend is a template that can refer to
// labels, such as "{{node}}".
type Query struct {
	Expr   string `json:"expr"`
	Legend string `json:"legend"`
}

// WithRateWindow returns the expression with its 30-second rate window replaced by window. A plot whose
// points are more than 30 seconds apart needs a longer window, or it would miss what happens between the
// points.
func (q Query) WithRateWindow(window string) string {
	return strings.ReplaceAll(q.Expr, "[30s]", "["+window+"]")
}

// Unit is the unit of a panel's values.
type Unit string

// The units.
const (
	Count     Unit = "count"
	PerSecond Unit = "per second"
	Bytes     Unit = "bytes"
	ByteRate  Unit = "bytes per second"
	Seconds   Unit = "seconds"
)

// Dashboards returns the dashboards of a stack.
func Dashboards(s Stack) []Dashboard {
	all := []Dashboard{
		{Name: "overview", Title: "Overview", Panels: overviewPanels()},
		{Name: "nodes", Title: "Nodes", Panels: nodePanels()},
		{Name: "queues", Title: "Queues", Panels: append(queuePanels(), monitoredQueuePanels(s)...)},
		{Name: "load-balancer", Title: "Load balancer", Panels: balancerPanels()},
		{Name: "clients", Title: "Clients", Panels: append(clientPanels(), applicationPanels(s)...)},
	}
	for _, d := range all {
		for _, p := range d.Panels {
			for i, q := range p.Queries {
				p.Queries[i].Expr = s.withJobPrefix(q.Expr)
			}
		}
	}
	return all
}

// totalRate returns an expression for the rate of a counter, summed over all nodes.
func totalRate(counter string) string { return `sum(rate(` + counter + `{job="rabbitmq"}[30s]))` }

func overviewPanels() []Panel {
	return []Panel{
		{
			Title: "Messages", Unit: PerSecond,
			Help: "If more messages need a confirm than are confirmed, publishers are waiting.",
			Queries: []Query{
				{totalRate("rabbitmq_global_messages_received_total"), "published"},
				{totalRate("rabbitmq_global_messages_received_confirm_total"), "needing a confirm"},
				{totalRate("rabbitmq_global_messages_confirmed_total"), "confirmed"},
				{totalRate("rabbitmq_global_messages_delivered_total"), "delivered"},
				{totalRate("rabbitmq_global_messages_acknowledged_total"), "acknowledged"},
			},
		},
		{
			Title: "Messages in queues", Unit: Count,
			Help: "A rising line means that consumers are falling behind. Streams also retain consumed messages.",
			Queries: []Query{{readyMessages, "ready"}, {unacknowledgedMessages, "unacknowledged"},
				{unconfirmedMessages, "unconfirmed"}},
		},
		{
			Title: "Responding nodes", Help: "Messages are confirmed only while a majority of the nodes is up.",
			Unit: Count,
			Queries: []Query{
				{nodesUp + ` or vector(0)`, "nodes"},
				// Servers named "*-minority" are HAProxy's backup entries for the same nodes, so they are not counted.
				{`sum(min by (server) (haproxy_server_status{job="haproxy",proxy="amqp",state="UP",server!~".*-minority"}))`,
					"used by all load balancers"},
			},
		},
		{
			Title: "Connections", Help: "After a failure, clients move to the other nodes.", Unit: Count,
			Queries: []Query{{`rabbitmq_connections{job="rabbitmq"}`, "{{node}}"}},
		},
		{
			Title: "Leader elections", Unit: Count,
			Help:    "A node failure causes one short spike. Queues cannot confirm messages while elections continue.",
			Queries: []Query{{electionsPerGroup("30s"), "per queue"}},
		},
	}
}

func nodePanels() []Panel {
	return []Panel{
		{
			Title: "Memory", Help: "At the limit, publishers are blocked in the whole cluster.", Unit: Bytes,
			Queries: []Query{
				{`rabbitmq_process_resident_memory_bytes{job="rabbitmq"}`, "{{node}}"},
				{`min(rabbitmq_resident_memory_limit_bytes{job="rabbitmq"})`, "limit"},
			},
		},
		{
			Title: "Free disk space", Help: "At the limit, publishers are blocked in the whole cluster.", Unit: Bytes,
			Queries: []Query{
				{`rabbitmq_disk_space_available_bytes{job="rabbitmq"}`, "{{node}}"},
				{`max(rabbitmq_disk_space_available_limit_bytes{job="rabbitmq"})`, "limit"},
			},
		},
		{
			Title: "Erlang run queue", Help: "The number of Erlang processes that are waiting for a CPU.", Unit: Count,
			// The metric has a different name in RabbitMQ 3.10.
			Queries: []Query{{`erlang_vm_statistics_run_queues_length{job="rabbitmq"}` +
				` or erlang_vm_statistics_run_queues_length_total{job="rabbitmq"}`, "{{node}}"}},
		},
		{
			Title: "Distribution links", Help: "Every node should be connected to all other nodes. A lower number " +
				"indicates a partition.", Unit: Count,
			Queries: []Query{{
				// The value 3 means that the connection to the peer is up.
				`count by (node) (erlang_vm_dist_node_state{job="rabbitmq",peer=~"rabbit@.*"} == 3)`, "{{node}}",
			}},
		},
		{
			Title: "Inter-node traffic",
			Help:  "Replication traffic, and messages that are forwarded to queue leaders.", Unit: ByteRate,
			Queries: []Query{{
				`sum by (node) (rate(erlang_vm_dist_send_bytes{job="rabbitmq"}[30s]))`, "{{node}}",
			}},
		},
		{
			Title: "Automatic repairs", Unit: Count,
			Help:    "The total number of attempted repairs. A rising line indicates a recurring problem.",
			Queries: []Query{{`sum by (agent) (` + repairCount + `)`, "{{agent}}"}},
		},
		{
			Title: "Problems that need repair", Unit: Count,
			Help:    "For example, stopped replicas or virtual hosts. Run warren doctor if they persist.",
			Queries: []Query{{`sum by (agent) (warren_agent_problems{job="warren"})`, "{{agent}}"}},
		},
		{
			Title: "Scrape duration", Help: "How long a node takes to report its metrics.", Unit: Seconds,
			Queries: []Query{{`scrape_duration_seconds{job="rabbitmq"}`, "{{node}}"}},
		},
	}
}

func queuePanels() []Panel {
	return []Panel{
		{
			Title: "Queue leaders per node", Help: "The leader of a queue does most of its work.", Unit: Count,
			Queries: []Query{{`rabbitmq_queues{job="rabbitmq"}`, "{{node}}"}},
		},
		{
			Title: "Bytes in queues", Help: "Grouped by the node that leads the queue.", Unit: Bytes,
			Queries: []Query{{`rabbitmq_queue_messages_bytes{job="rabbitmq"}`, "{{node}}"}},
		},
		{
			Title: "Dead-lettered messages", Help: "Messages that were dead-lettered or dropped, by reason.",
			Unit: PerSecond,
			Queries: []Query{
				{totalRate("rabbitmq_global_messages_dead_lettered_rejected_total"), "rejected"},
				{totalRate("rabbitmq_global_messages_dead_lettered_expired_total"), "expired"},
				{totalRate("rabbitmq_global_messages_dead_lettered_maxlen_total"), "queue full"},
				{totalRate("rabbitmq_global_messages_dead_lettered_delivery_limit_total"), "delivery limit reached"},
			},
		},
		{
			Title:   "Redelivered messages",
			Help:    "Messages are redelivered when consumers fail or their connections close.",
			Unit:    PerSecond,
			Queries: []Query{{totalRate("rabbitmq_global_messages_redelivered_total"), "redelivered"}},
		},
	}
}

func balancerPanels() []Panel {
	// When TLS is optional, TLS clients use a separate HAProxy proxy, "amqps". The selector matches both that
	// proxy and the plain-text proxy "amqp". The panels about the state of servers need only "amqp", because
	// the servers of "amqps" track its servers.
	const clientProxySelector = `{job="haproxy",proxy=~"amqps?"}`
	total := func(counter string) string { return `sum(rate(` + counter + clientProxySelector + `[30s]))` }
	return []Panel{
		{
			Title: "Sessions",
			Help:  "The number of client connections that the load balancers have routed to each node.", Unit: Count,
			// Connections to a node's backup entry stay open when the majority returns, so they count for the node.
			Queries: []Query{{`sum by (node) (label_replace(haproxy_server_current_sessions` + clientProxySelector +
				`, "node", "$1", "server", "(.*?)(-minority)?"))`, "{{node}}"}},
		},
		{
			Title: "Active backend servers", Help: "If no server is in use, publishers receive no confirms.",
			Unit:    Count,
			Queries: []Query{{`haproxy_backend_active_servers{job="haproxy",proxy="amqp"}`, "{{balancer}}"}},
		},
		{
			Title: "New connections", Help: "A spike usually means that clients are reconnecting after a failure.",
			Unit: PerSecond,
			Queries: []Query{{`sum by (balancer) (rate(haproxy_frontend_connections_total` +
				clientProxySelector + `[30s]))`, "{{balancer}}"}},
		},
		{
			Title: "Failed connections", Help: "Connection attempts to the nodes that failed or were retried.",
			Unit: PerSecond,
			Queries: []Query{
				{total("haproxy_backend_connection_errors_total"), "failed"},
				{total("haproxy_backend_retry_warnings_total"), "retried"},
				{total("haproxy_backend_redispatch_warnings_total"), "sent to another node"},
			},
		},
		{
			Title: "Traffic", Help: "Bytes to and from clients.", Unit: ByteRate,
			Queries: []Query{
				{total("haproxy_frontend_bytes_in_total"), "from clients"},
				{total("haproxy_frontend_bytes_out_total"), "to clients"},
			},
		},
	}
}

func clientPanels() []Panel {
	return []Panel{
		{
			Title: "Publishers and consumers", Help: "The number of publishing channels and of consumers.",
			Unit: Count,
			Queries: []Query{
				{`sum(rabbitmq_global_publishers{job="rabbitmq"})`, "publishers"}, {consumerCount, "consumers"},
			},
		},
		{
			Title: "Connection churn",
			Help:  "A constantly high rate means that clients keep reconnecting.",
			Unit:  PerSecond,
			Queries: []Query{
				{totalRate("rabbitmq_connections_opened_total"), "opened"},
				{totalRate("rabbitmq_connections_closed_total"), "closed"},
			},
		},
		{
			Title: "Unroutable messages", Help: "Messages that were not routed to any queue.", Unit: PerSecond,
			Queries: []Query{
				{totalRate("rabbitmq_global_messages_unroutable_returned_total"), "returned"},
				{totalRate("rabbitmq_global_messages_unroutable_dropped_total"), "dropped"},
			},
		},
		{
			Title: "Failed logins", Help: "Login attempts with a wrong password or an unknown user.", Unit: PerSecond,
			Queries: []Query{{totalRate("rabbitmq_auth_attempts_failed_total"), "failed"}},
		},
	}
}

// jobApplications is the name of the Prometheus job that scrapes the applications.
const jobApplications = "applications"

// applicationPanels returns panels for the metrics that applications export with package clients/metrics.
func applicationPanels(s Stack) []Panel {
	if len(s.Applications) == 0 {
		return nil
	}
	quantile := func(fraction string) string {
		return `histogram_quantile(` + fraction + `, sum by (le) (rate(` +
			`warren_producer_confirm_duration_seconds_bucket{job="applications"}[30s])))`
	}
	ratePerInstance := func(counter string) string {
		return `sum by (instance) (rate(` + counter + `{job="applications"}[30s]))`
	}
	return []Panel{
		{
			Title: "Confirm latency", Help: "The time from publishing a message to its confirm, including retries. " +
				"A spike indicates an outage.",
			Unit:    Seconds,
			Queries: []Query{{quantile("0.5"), "median"}, {quantile("0.99"), "99th percentile"}},
		},
		{
			Title: "Negative confirms",
			Help:  "RabbitMQ rejects messages when a queue is full or has lost its majority.", Unit: PerSecond,
			Queries: []Query{{ratePerInstance("warren_producer_negative_confirms_total"), "{{instance}}"}},
		},
		{
			Title: "Reconnects", Help: "Connections that were opened to replace a lost connection.", Unit: PerSecond,
			Queries: []Query{
				{ratePerInstance("warren_producer_reconnects_total"), "producers of {{instance}}"},
				{ratePerInstance("warren_consumer_reconnects_total"), "consumers of {{instance}}"},
			},
		},
	}
}
