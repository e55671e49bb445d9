package deadletters

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/messages"
	"warren/topology"
)

// Choice describes the queues that a command works on.
type Choice struct {
	// Queue is the queue that the user has named. Without a name, the dead-letter queues are detected: those of
	// the whole cluster, or with OnlyVHost those in Queue.VHost.
	Queue     rabbitmq.QueueName
	OnlyVHost bool
	// AllowSeveral is true if the command can work on any number of queues. Otherwise it needs exactly one.
	AllowSeveral bool
}

var errNoQueueFound = errors.New(
	"no dead-letter queue without consumers was found: specify the queue with --queue")

// Choose returns the queues that a command works on. A queue is only detected as a dead-letter queue if other
// queues dead-letter to it, and its messages do not show that it is a work queue.
func Choose(
	ctx context.Context, c *cluster.Cluster, broker *messages.Broker, choice Choice, report progress.Func,
) ([]Queue, error) {
	template := Queue{
		Broker: broker, Name: choice.Queue, Progress: report, named: choice.Queue.Name != "",
		readRoutes: sync.OnceValues(func() (routes, error) { return readRoutes(ctx, c) }),
	}
	if template.named {
		return []Queue{template}, nil
	}
	known, err := template.readRoutes()
	if err != nil {
		return nil, err
	}
	candidates := slices.DeleteFunc(known.candidates(), func(q candidate) bool {
		return choice.OnlyVHost && q.VHost != choice.Queue.VHost || q.isGoneOrConsumed(ctx, broker)
	})
	var queues []Queue
	for _, candidate := range candidates {
		q := template
		q.Name = candidate.QueueName
		if q.detect(ctx, candidate) {
			queues = append(queues, q)
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case len(candidates) == 0, len(queues) == 0 && !choice.AllowSeveral:
		return nil, errNoQueueFound
	case len(queues) > 1 && !choice.AllowSeveral:
		var choices strings.Builder
		for _, q := range queues {
			choices.WriteString("\n  " + terminal.ShellJoin("--vhost", q.Name.VHost, "--queue", q.Name.Name))
		}
		return nil, fmt.Errorf("there are several dead-letter queues, so choose one with these flags:%s", &choices)
	}
	return queues, nil
}

// detect examines a candidate, and reports whether it is a dead-letter queue.
func (q *Queue) detect(ctx context.Context, candidate candidate) bool {
	c, err := q.examine(ctx)
	if err != nil {
		if !candidate.isLikely && ctx.Err() == nil {
			q.Progress.Printf("Could not find out whether %q is a dead-letter queue: %v.", q.Name.Name, err)
		}
		return candidate.isLikely // In that case, the command runs into the same error, and reports it.
	}
	q.examined = c
	if len(c.counts) == 0 {
		return candidate.isLikely
	}
	if c.hasDeadLetters() {
		return true
	}
	if c.counts[expired] > 0 && c.counts[published] == 0 {
		q.Progress.Printf("Skipped %s, whose messages expired in what may be a delay queue. If it is a "+
			"dead-letter queue, name it with --queue.", c.queue)
	}
	return false
}

// Find returns the queues without consumers that are dead-letter queues according to their settings. It does
// not read any message.
func Find(ctx context.Context, c *cluster.Cluster) ([]rabbitmq.QueueName, error) {
	known, err := readRoutes(ctx, c)
	if err != nil {
		return nil, err
	}
	likely := slices.DeleteFunc(known.candidates(), func(q candidate) bool { return !q.isLikely })
	likely, err = withoutConsumers(ctx, c, likely)
	var names []rabbitmq.QueueName
	for _, q := range likely {
		names = append(names, q.QueueName)
	}
	return names, err
}

// withoutConsumers returns the candidates that still exist, and whose statistics show no consumers.
func withoutConsumers(ctx context.Context, c *cluster.Cluster, all []candidate) ([]candidate, error) {
	return cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]candidate, error) {
		var unconsumed []candidate
		for _, q := range all {
			queue, err := c.RabbitMQ().QueueWithStats(ctx, node.NodeName, q.QueueName)
			if rabbitmq.IsNotFound(err) {
				continue
			}
			if err != nil {
				return nil, err
			}
			if queue.Consumers == 0 {
				unconsumed = append(unconsumed, q)
			}
		}
		return unconsumed, nil
	})
}

// candidate is a queue in which dead-lettered messages can accumulate.
type candidate struct {
	rabbitmq.QueueName
	// isLikely is false if the queue may just as well be a work queue, because only queues with a TTL
	// dead-letter to it.
	isLikely bool
}

// isGoneOrConsumed asks the queue itself, because the statistics are seconds old. They can lack a new
// consumer, and can still show the one with which the previous command has read the queue. [Queue.detect]
// deals with a queue that does not respond.
func (q candidate) isGoneOrConsumed(ctx context.Context, broker *messages.Broker) bool {
	queue, err := broker.Describe(ctx, q.QueueName)
	return errors.Is(err, messages.ErrNoQueue) || queue.Consumers > 0
}

// candidates returns the dead-letter targets of other queues, except for streams and delay queues. A delay
// queue dead-letters its messages again after a TTL.
func (r routes) candidates() []candidate {
	hasTTL := func(q rabbitmq.Queue) bool { return q.Setting("message-ttl") != nil }
	targetsByRoute := map[route][]string{}
	isLikely := map[rabbitmq.QueueName]bool{}
	for _, source := range r.queues {
		from := routeOf(source)
		if _, known := targetsByRoute[from]; !known {
			targetsByRoute[from] = r.targets(from, map[route]bool{})
		}
		for _, name := range targetsByRoute[from] {
			if target := (rabbitmq.QueueName{VHost: source.VHost, Name: name}); name != source.Name {
				isLikely[target] = isLikely[target] || !hasTTL(source)
			}
		}
	}
	var candidates []candidate
	for _, q := range r.queues {
		likely, isTarget := isLikely[q.FullName()]
		isDelayQueue := hasTTL(q) && routeOf(q).exchange != nil
		if isTarget && !isDelayQueue && q.Type != topology.StreamQueue {
			candidates = append(candidates, candidate{q.FullName(), likely || deadLetterName.MatchString(q.Name)})
		}
	}
	return candidates
}
