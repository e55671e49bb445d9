package deadletters

import (
	"context"
	"maps"
	"slices"
	"time"

	"warren/internal/rabbitmq"
	"warren/operate/messages"
)

// Summarize counts the selected messages. They stay in the queue. If it fails, it also returns the counts of
// the messages that it has examined until then.
func (q Queue) Summarize(ctx context.Context, s Selection) ([]Group, error) {
	counts := counter{}
	err := q.Inspect(ctx, s, func(m messages.Message) { counts.add(q.Name, m) })
	return counts.groups(), err
}

// Group counts the messages in a dead-letter queue that have the same source queue and reason.
type Group struct {
	rabbitmq.QueueName
	// From is the queue that dead-lettered the messages.
	From     string `json:"sourceQueue"`
	Reason   string `json:"reason"`
	Messages int    `json:"messages"`
	// LastHour, LastDay and Older break the count down by age: less than an hour, between an hour and a day,
	// and more than a day. They omit messages of unknown age.
	LastHour int `json:"lastHour"`
	LastDay  int `json:"lastDay"`
	Older    int `json:"older"`
	// Oldest is the earliest time at which one of the messages was dead-lettered.
	Oldest time.Time `json:"oldestAt,omitzero"`
}

// counter groups messages by virtual host, dead-letter queue, source queue and reason.
type counter map[[4]string]*Group

func (c counter) add(queue rabbitmq.QueueName, m messages.Message) {
	death := deathOf(m)
	key := [4]string{queue.VHost, queue.Name, death.Queue, death.Reason}
	if c[key] == nil {
		c[key] = &Group{QueueName: queue, From: death.Queue, Reason: death.Reason, Oldest: death.Time}
	}
	group := c[key]
	group.Messages++
	switch age := time.Since(death.Time); {
	case death.Time.IsZero():
		return
	case age < time.Hour:
		group.LastHour++
	case age < 24*time.Hour:
		group.LastDay++
	default:
		group.Older++
	}
	if death.Time.Before(group.Oldest) {
		group.Oldest = death.Time
	}
}

func (c counter) groups() []Group {
	groups := []Group{}
	keys := slices.SortedFunc(maps.Keys(c), func(a, b [4]string) int { return slices.Compare(a[:], b[:]) })
	for _, key := range keys {
		groups = append(groups, *c[key])
	}
	return groups
}
