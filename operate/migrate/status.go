package migrate

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"warren/definitions"
	"warren/internal/english"
	"warren/internal/terminal"
)

// These are the values of [QueueStatus.Link]. A link is a shovel that moves a queue's messages between the
// clusters.
const (
	// LinkForward moves messages from the old cluster to the stack.
	LinkForward = "forward"
	// LinkBack moves messages back to the old cluster during an abort.
	LinkBack = "back"
)

// Status describes the progress of a migration. It is based on the management API's statistics, which are a
// few seconds old.
type Status struct {
	// Queues lists the old cluster's queues whose messages can be moved.
	Queues []QueueStatus `json:"queues"`
	// Immovable lists the old cluster's queues and exchanges that contain messages which cannot be moved.
	Immovable []Immovable `json:"immovable"`
	// Clients lists the connections to the old cluster.
	Clients []Client `json:"clients"`
	// Missing lists the old cluster's definitions that the stack does not have.
	Missing []definitions.ID `json:"missingDefinitions"`
	// Unrouted has a line for each catch-all queue that contains messages. A catch-all queue receives the
	// messages whose destination queue was missing.
	Unrouted []string `json:"unrouted"`
	// Alarms lists the resource alarms that block the links.
	Alarms []string `json:"alarms"`
	// Messages is the total number of messages that the queues in Queues still contain in the old cluster.
	// Rate is the decrease of that number per second.
	Messages int     `json:"messages"`
	Rate     float64 `json:"drainedPerSecond"`
}

// QueueStatus describes the progress of one queue.
type QueueStatus struct {
	VHost string `json:"vhost"`
	Name  string `json:"name"`
	// Old and New describe the queue in the old cluster and in the stack.
	Old QueueUsage `json:"old"`
	New QueueUsage `json:"new"`
	// Link is [LinkForward] or [LinkBack], or empty if the queue is not linked.
	Link string `json:"link,omitempty"`
	// NextStep describes the next step. It is empty if the old queue is empty and unused.
	NextStep string `json:"nextStep,omitempty"`
}

// String describes the queue and what has to happen next.
func (q QueueStatus) String() string {
	if q.Old.Messages > 0 {
		return describeContents(queue{VHost: q.VHost, Name: q.Name, Messages: q.Old.Messages}) + ": " + q.NextStep
	}
	return queueID(q.VHost, q.Name).String() + ": " + q.NextStep
}

// QueueUsage describes how a queue is used in one cluster.
type QueueUsage struct {
	// Messages is the number of messages in the queue, or -1 if RabbitMQ cannot count them.
	Messages int `json:"messages"`
	// Consumers counts the consumers of applications, but not those of links.
	Consumers int `json:"consumers"`
	// Incoming is the number of messages that arrive per second, from producers and over the link.
	Incoming float64 `json:"incomingPerSecond"`
}

// Immovable is a queue or an exchange whose messages stay in the old cluster.
type Immovable struct {
	definitions.ID
	// Description explains what the queue or exchange contains, and why that cannot be moved.
	Description string `json:"description"`
}

func (i Immovable) String() string {
	return i.Description + ". To finish without them, use `" + terminal.ShellJoin("--leave", i.Name) + "`"
}

// Status returns the current status of the migration. It changes nothing.
func (m *Migration) Status(ctx context.Context) (Status, error) {
	snap, err := m.observe(ctx)
	if err != nil {
		return Status{}, err
	}
	return makeStatus(snap, m.Options), nil
}

func makeStatus(snap snapshot, options Options) Status {
	status := Status{
		Queues: []QueueStatus{}, Immovable: []Immovable{}, Clients: append([]Client{}, snap.old.clients...),
		Missing: missingDefinitions(snap), Unrouted: unroutedLines(snap),
		Alarms: append([]string{}, snap.alarms()...),
	}
	for _, from := range snap.old.sortedQueues() {
		if from.immovableReason() == "" {
			status.Queues = append(status.Queues, queueStatus(snap, from, options))
			status.Messages += max(from.Messages, 0)
			status.Rate -= from.Growth.Rate
		} else if from.Messages != 0 {
			status.Immovable = append(status.Immovable,
				Immovable{from.id(), describeContents(from) + ". It " + from.immovableReason()})
		}
	}
	for _, exchange := range snap.old.definitions.OfKind(definitions.Exchange) {
		if exchange.Text("type") == delayedExchange {
			status.Immovable = append(status.Immovable, Immovable{exchange.ID,
				exchange.String() + " delays messages, which cannot be moved or counted"})
		}
	}
	return status
}

// alarms returns the resource alarms of the cluster that the links publish to.
func (s snapshot) alarms() []string {
	if s.record.Aborting {
		return s.old.alarms()
	}
	return s.stack.alarms()
}

// AlarmError returns an error that names the alarms, or nil if there are none.
func (s Status) AlarmError() error { return refuseAlarms(s.Alarms) }

func refuseAlarms(alarms []string) error {
	return refuse("a resource alarm is blocking the links. No messages are lost, but none can move until you "+
		"free memory or disk space", alarms...)
}

func queueStatus(snap snapshot, from queue, options Options) QueueStatus {
	usage := func(q queue) QueueUsage { return QueueUsage{q.Messages, q.consumers, q.Stats.Publishes.Rate} }
	status := QueueStatus{
		VHost: from.VHost, Name: from.Name, Old: usage(from), New: usage(snap.stack.queues[from.id()]),
		NextStep: nextStep(snap, from, options),
	}
	if l, linked := snap.links[from.id()]; linked {
		status.Link = LinkForward
		if l.back {
			status.Link = LinkBack
		}
	}
	return status
}

// nextStep describes the next step for an old queue. It returns "" if there is nothing to do.
func nextStep(snap snapshot, from queue, options Options) string {
	l, linked := snap.links[from.id()]
	next := decide(snap.situation(from, options))
	switch {
	case l.back:
		return "its messages are being moved back: run `warren migrate abort` until it completes"
	case from.isIdle():
		return ""
	case next.reason != "" && linked && !next.link:
		return next.reason + " (`warren migrate start` removes its link until then)"
	case next.reason != "":
		return next.reason
	case !linked:
		return "it is ready to be linked: " + runStartHint
	case l.rejectedSize() > 0:
		return "its link stops at a message that is too large (" + l.problem + "): raise max_message_size in " +
			"warren:rabbitmqConf"
	case l.problem != "":
		return "its link is not running: " + l.problem
	case len(snap.alarms()) > 0:
		return "its link is blocked, because " + snap.alarms()[0]
	case from.isPublishedTo():
		return "move its producers"
	}
	return "wait for its messages to move"
}

// missingDefinitions returns the old cluster's definitions that the stack does not have, except for those
// that RabbitMQ deletes automatically when they are unused.
func missingDefinitions(snap snapshot) []definitions.ID {
	missing := []definitions.ID{}
	for _, item := range importDefinitions(snap).Items {
		// For a binding, source is its exchange. For any other item, it is the zero value.
		source, _ := snap.old.definitions.Find(
			definitions.ID{Kind: definitions.Exchange, VHost: item.VHost, Name: item.Text("source")})
		temporary := item.Properties["auto_delete"] == true || source.Properties["auto_delete"] == true ||
			snap.old.queues[queueOf(item)].hasSetting("expires")
		if !temporary {
			missing = append(missing, item.ID)
		}
	}
	return missing
}

// unroutedLines returns a line for each of the stack's catch-all queues that contains messages.
func unroutedLines(snap snapshot) []string {
	lines := []string{}
	for _, vhost := range slices.Sorted(maps.Keys(snap.stack.catchAll)) {
		if q := snap.stack.catchAll[vhost]; q.Messages > 0 {
			lines = append(lines, describeUnrouted(vhost, english.Plural(q.Messages, "message")))
		}
	}
	return lines
}

func describeUnrouted(vhost, messageCountText string) string {
	return fmt.Sprintf("the stack's %s contains %s whose destination queue was missing. Run `warren migrate "+
		"start` to redeclare that queue and deliver them", queueID(vhost, catchAllName), messageCountText)
}

// Pending returns a line for each queue, definition and client that still has to move.
func (s Status) Pending() []string {
	var lines []string
	for _, q := range s.Queues {
		if q.NextStep != "" {
			lines = append(lines, q.String())
		}
	}
	for _, id := range s.Missing {
		lines = append(lines, id.String()+" is not in the stack: "+runStartHint)
	}
	return append(lines, DescribeClients(s.Clients)...)
}

// Obstacles returns one line for each reason why the migration cannot be finished yet.
func (s Status) Obstacles() []string {
	lines := slices.Clone(s.Unrouted)
	for _, immovable := range s.Immovable {
		lines = append(lines, immovable.String())
	}
	return append(lines, s.Pending()...)
}
