package traffic

import (
	"fmt"
	"slices"

	"warren/internal/suggest"
	"warren/topology"
	"warren/verify/checker"
	"warren/verify/history"
)

// Workload is a pattern of using a queue. Its guarantees are defined in package checker, which looks them
// up by the workload's Name.
type Workload struct {
	Name string
	// Description is a sentence that describes what the clients do. It is empty for the "quorum" and "classic"
	// workloads, in which they only publish and consume.
	Description string
	// Queue is the template for the queue. Its Name is empty.
	Queue Queue
	// MinSeries is the oldest release series of RabbitMQ that supports the workload. It is zero if all do.
	MinSeries topology.Series

	// FailOnce makes the consumers fail the first delivery of each message.
	FailOnce bool
	// Hanging adds consumers that receive messages, hang, and drop their connections.
	Hanging bool
	// Bursts makes the producers publish in bursts, at burstFactor times the normal rate.
	Bursts bool
	// Priorities gives one in every urgentEvery messages a high priority.
	Priorities bool
	// Declaring adds clients that declare and delete exchanges, queues and policies.
	Declaring bool
}

const (
	// burstFactor is the multiple of the normal rate at which the overflow workload publishes.
	burstFactor = 10
	// In the priorities workload, one in every urgentEvery messages has urgentPriority.
	urgentEvery = 4
	// urgentPriority counts as a high priority in every release series.
	urgentPriority = 9
)

// Workloads returns the workloads that a soak test (`warren soak`) rotates through, starting with the
// default workload. Unlike [AllWorkloads], it omits the [ManyQueues] workload.
func Workloads() []Workload {
	quorum := Queue{Type: topology.QuorumQueue}
	return []Workload{
		{Name: "quorum", Queue: quorum},
		{Name: "classic", Queue: Queue{Type: topology.ClassicQueue}},
		{
			Name:        "stream",
			Description: "Consumers read a stream and resume at their last offset after a reconnect.",
			Queue:       Queue{Type: topology.StreamQueue},
		},
		{
			Name: "dead-letters",
			Description: "Consumers reject every message. The queue dead-letters it at least once, and other " +
				"consumers read it from the dead-letter queue.",
			Queue: Queue{Type: topology.QuorumQueue, DeadLetters: true},
		},
		{
			Name:        "single-active-consumer",
			Description: "One consumer is active, and the others wait until it disconnects.",
			Queue: Queue{Type: topology.QuorumQueue,
				Arguments: map[string]any{singleActiveArgument: true}},
		},
		{
			Name:        "priorities",
			Description: fmt.Sprintf("One in %d messages has a priority.", urgentEvery),
			Queue:       quorum, Priorities: true,
			MinSeries: topology.Series{Major: 4, Minor: 0},
		},
		{
			Name: "delayed-retry",
			Description: fmt.Sprintf("Consumers fail each message once, and the queue redelivers it after %s.",
				checker.RetryDelay),
			Queue: Queue{Type: topology.QuorumQueue, Arguments: map[string]any{
				"x-delayed-retry-type": "failed",
				"x-delayed-retry-min":  checker.RetryDelay.Milliseconds(),
				"x-delayed-retry-max":  checker.RetryDelay.Milliseconds(),
			}},
			MinSeries: topology.Series{Major: 4, Minor: 3},
			FailOnce:  true,
		},
		{
			Name:        "hanging-consumers",
			Description: "Additional consumers receive messages, hang, and disconnect without acknowledging them.",
			Queue:       quorum, Hanging: true,
		},
		{
			Name: "overflow",
			Description: fmt.Sprintf("Producers publish at %d times the normal rate, in bursts, to a queue that "+
				"holds %d messages and rejects any more.", burstFactor, overflowMaxLength),
			Queue: Queue{Type: topology.QuorumQueue, Arguments: map[string]any{
				"x-max-length": overflowMaxLength, "x-overflow": "reject-publish"}},
			Bursts: true,
		},
		{
			Name: "declarations",
			Description: "Three clients on each node declare, inspect and delete the same exchange, queue and " +
				"policy.",
			Queue: quorum, Declaring: true,
		},
	}
}

// DefaultWorkload returns the workload that is used if none is specified.
func DefaultWorkload() Workload { return Workloads()[0] }

// DefaultQueues is the default number of queues in the ManyQueues workload.
const DefaultQueues = 100

// AllWorkloads returns every workload that can be selected by name.
func AllWorkloads() []Workload { return append(Workloads(), ManyQueues(DefaultQueues)) }

// WorkloadNames returns the names of all workloads.
func WorkloadNames() []string {
	var names []string
	for _, w := range AllWorkloads() {
		names = append(names, w.Name)
	}
	return names
}

// overflowMaxLength is the length limit of the queue in the overflow workload.
const overflowMaxLength = 100

// FindWorkload returns the workload with the given name.
func FindWorkload(name string) (Workload, error) {
	all := AllWorkloads()
	i := slices.IndexFunc(all, func(w Workload) bool { return w.Name == name })
	if i < 0 {
		return Workload{}, fmt.Errorf("there is no workload %q%s (--list shows all)", name,
			suggest.DidYouMean(name, WorkloadNames()))
	}
	return all[i], nil
}

// String returns a sentence that describes the workload.
func (w Workload) String() string {
	if w.Description == "" {
		return "Messages go through " + w.Queue.String() + "."
	}
	return w.Description
}

// CheckSupported returns an error unless the given RabbitMQ release series supports the workload.
func (w Workload) CheckSupported(series string) error {
	s, err := topology.ParseSeries(series)
	if err != nil {
		return fmt.Errorf("workload %s: %w", w.Name, err)
	}
	if s.Compare(w.MinSeries) < 0 {
		return fmt.Errorf("workload %s needs RabbitMQ %s, and this is %s", w.Name, w.MinSeries, s)
	}
	return nil
}

// priority returns the priority of a producer's nth message.
func (w Workload) priority(n int) uint8 {
	if w.Priorities && n%urgentEvery == 0 {
		return urgentPriority
	}
	return 0
}

// audience returns which consumers should receive each message.
func (w Workload) audience() history.Audience {
	switch {
	case w.Queue.Type == topology.StreamQueue:
		return history.Everyone
	case w.Queue.Arguments[singleActiveArgument] == true:
		return history.SingleActiveConsumer
	}
	return history.Anyone
}

// singleActiveArgument is the queue argument that enables single active consumer.
const singleActiveArgument = "x-single-active-consumer"
