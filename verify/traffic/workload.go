package traffic

import (
	"fmt"
	"slices"

	"warren/internal/suggest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
)

// Workload is a way to use a queue. What it is promised is in package checker, under the same name.
type Workload struct {
	Name string
	// Description says in a sentence what clients do. The usual one is left to Config.String.
	Description string
	// Queue is what the queue is like; it has no name.
	Queue Queue
	// In are the RabbitMQ series that have what is used.
	In topology.SeriesRange

	// FailOnce has consumers fail with each message the first time.
	FailOnce bool
	// Hanging adds consumers that take messages, hang, and vanish.
	Hanging bool
	// Flood has producers publish in bursts, floodFactor times as many messages as they would.
	Flood bool
	// Priorities gives one in urgentEvery messages a priority.
	Priorities bool
	// Declaring adds clients that declare and delete exchanges, queues and policies.
	Declaring bool
}

const (
	floodFactor = 10
	urgentEvery = 4
	// urgentPriority is one that every series takes for a high one.
	urgentPriority = 9
)

// Workloads are those that take turns in a soak, the usual one first.
func Workloads() []Workload {
	quorum := Queue{Type: topology.QuorumQueue}
	return []Workload{
		{Name: "quorum", Queue: quorum},
		{Name: "classic", Queue: Queue{Type: topology.ClassicQueue}},
		{
			Name:        "stream",
			Description: "Consumers read a stream and remember their offset over lost connections.",
			Queue:       Queue{Type: topology.StreamQueue},
		},
		{
			Name: "dead-letters",
			Description: "Consumers refuse every message; the queue dead-letters it at least once, and others " +
				"consume it there.",
			Queue: Queue{Type: topology.QuorumQueue, DeadLetters: true},
		},
		{
			Name:        "single-active-consumer",
			Description: "One of the consumers is active, and the others wait until it is gone.",
			Queue: Queue{Type: topology.QuorumQueue,
				Arguments: map[string]any{singleActive: true}},
		},
		{
			Name:        "priorities",
			Description: fmt.Sprintf("One in %d messages has a priority.", urgentEvery),
			Queue:       quorum, Priorities: true,
			In: topology.SeriesRange{Since: topology.Series{Major: 4, Minor: 0}},
		},
		{
			Name: "delayed-retry",
			Description: fmt.Sprintf("Consumers fail with each message once; the queue delivers it again after %s.",
				checker.RetryDelay),
			Queue: Queue{Type: topology.QuorumQueue, Arguments: map[string]any{
				"x-delayed-retry-type": "failed",
				"x-delayed-retry-min":  checker.RetryDelay.Milliseconds(),
				"x-delayed-retry-max":  checker.RetryDelay.Milliseconds(),
			}},
			In:       topology.SeriesRange{Since: topology.Series{Major: 4, Minor: 3}},
			FailOnce: true,
		},
		{
			Name:        "hanging-consumers",
			Description: "Further consumers take messages, hang, and vanish without an acknowledgement.",
			Queue:       quorum, Hanging: true,
		},
		{
			Name: "flood",
			Description: fmt.Sprintf("Producers publish %d times as much, in bursts, into a queue that holds %d "+
				"messages and refuses more.", floodFactor, floodedLength),
			Queue: Queue{Type: topology.QuorumQueue, Arguments: map[string]any{
				"x-max-length": floodedLength, "x-overflow": "reject-publish"}},
			Flood: true,
		},
		{
			Name: "declarations",
			Description: "Three clients of each node declare, look for and delete the same exchange, queue and " +
				"policy.",
			Queue: quorum, Declaring: true,
		},
	}
}

// Usual is the workload of those who name none.
func Usual() Workload { return Workloads()[0] }

// DefaultQueues is how many queues ManyQueues has if nobody says.
const DefaultQueues = 100

// AllWorkloads are all that can be asked for by name.
func AllWorkloads() []Workload { return append(Workloads(), ManyQueues(DefaultQueues)) }

// WorkloadNames are the names of all workloads.
func WorkloadNames() []string {
	var names []string
	for _, w := range AllWorkloads() {
		names = append(names, w.Name)
	}
	return names
}

// floodedLength is how many messages the flooded queue holds.
const floodedLength = 100

// FindWorkload returns the workload of a name.
func FindWorkload(name string) (Workload, error) {
	all := AllWorkloads()
	i := slices.IndexFunc(all, func(w Workload) bool { return w.Name == name })
	if i < 0 {
		return Workload{}, fmt.Errorf("there is no workload %q%s (--list shows all)", name,
			suggest.DidYouMean(name, WorkloadNames()))
	}
	return all[i], nil
}

// String says what clients do, and with which queue.
func (w Workload) String() string {
	if w.Description == "" {
		return "Messages go through " + w.Queue.String() + "."
	}
	return w.Description
}

// Available returns nil if a RabbitMQ series has what the workload uses.
func (w Workload) Available(series string) error {
	s, err := topology.ParseSeries(series)
	if err != nil {
		return fmt.Errorf("workload %s: %w", w.Name, err)
	}
	if !w.In.Includes(s) {
		return fmt.Errorf("workload %s needs RabbitMQ %s, and this is %s", w.Name, w.In.Since, s)
	}
	return nil
}

// priority is that of the n-th message of a producer.
func (w Workload) priority(n int) uint8 {
	if w.Priorities && n%urgentEvery == 0 {
		return urgentPriority
	}
	return 0
}

// audience says which consumers messages are for.
func (w Workload) audience() history.Audience {
	switch {
	case w.Queue.Type == topology.StreamQueue:
		return history.Everyone
	case w.Queue.Arguments[singleActive] == true:
		return history.SingleActiveConsumer
	}
	return history.Anyone
}

// singleActive is the argument that has a queue serve one consumer at a time.
const singleActive = "x-single-active-consumer"
