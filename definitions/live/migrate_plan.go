package live

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"warren/definitions"
	"warren/topology"
)

// A migration links each queue of the old cluster to the one of the same name in the new cluster. All links
// run in the new one, and take a message from the old queue when the new one has confirmed it.
//
//   - A queue with consumers is federated. Its messages come over only while a consumer waits for them here,
//     so each consumer can move when its owner likes.
//   - A queue without consumers gets a shovel, which brings them all.

// side is what one look at a cluster saw.
type side struct {
	queues  map[definitions.ID]queueState
	clients []Client
}

// Client is a connection of somebody's program.
type Client struct {
	User     string `json:"user"`
	VHost    string `json:"vhost"`
	Host     string `json:"peer_host"`
	Protocol string `json:"protocol"`
}

func (c Client) String() string {
	return fmt.Sprintf("user %s from %s in vhost %s", c.User, cmp.Or(c.Host, "the cluster itself"), c.VHost)
}

// migrationState is what one look at a migration saw. Its links follow from it alone.
type migrationState struct {
	old, new side
	// links are those of the new queues.
	links map[definitions.ID]link
}

// link is the state of a queue's link.
type link struct {
	// kind is "federation", "shovel" or "shovel back".
	kind string
	// trouble is why it does not run; empty if it does.
	trouble string
}

// immovable says why the messages of an old queue can't be moved; empty if they can.
func (q queueState) immovable() string {
	switch {
	case q.Type == topology.StreamQueue:
		return "is a stream: its messages and offsets stay behind. Read it to its end before its consumers move"
	case q.Exclusive, q.AutoDelete, strings.HasPrefix(q.Name, "amq."), strings.HasPrefix(q.Name, "federation: "):
		return "belongs to one client: its messages stay behind, so move that client together with its producers"
	}
	return ""
}

// movable returns the queues that both clusters have and that can be linked, sorted.
func (s migrationState) movable() []definitions.ID {
	return slices.DeleteFunc(sortedIDs(s.old.queues), func(id definitions.ID) bool {
		to, declared := s.new.queues[id]
		return !declared || s.old.queues[id].immovable() != "" || to.immovable() != ""
	})
}

func sortedIDs(queues map[definitions.ID]queueState) []definitions.ID {
	return slices.SortedFunc(maps.Keys(queues), func(a, b definitions.ID) int {
		return cmp.Or(strings.Compare(a.VHost, b.VHost), strings.Compare(a.Name, b.Name))
	})
}

// wantsShovel reports whether all messages of a queue are to come over without a consumer that asks for them.
func (s migrationState) wantsShovel(id definitions.ID) bool {
	from, to := s.old.queues[id], s.new.queues[id]
	// Its messages wait for a retry, and are to come back where their consumers are.
	delays := from.has("message-ttl") && from.has("dead-letter-exchange") &&
		slices.ContainsFunc(s.old.clients, func(c Client) bool { return c.VHost == id.VHost })
	// Publishing does not keep a queue from expiring.
	return from.Consumers == 0 && !delays && !to.has("expires") && !to.overflowsWith(from)
}

// overflowsWith reports whether a queue would drop messages if it got all of another.
func (q queueState) overflowsWith(other queueState) bool {
	exceeds := func(name string, size int) bool {
		limit, limited := q.limit(name)
		return limited && !q.rejects() && size > limit
	}
	return exceeds("max-length", q.Messages+other.Messages) || exceeds("max-length-bytes", q.Bytes+other.Bytes)
}

// queuesPerPolicy is how many names go into one pattern. RabbitMQ compiles it for each queue.
const queuesPerPolicy = 50

// forward returns the parameters and policies that link the old queues to the new ones. actual is what the
// new cluster has, and uris returns the old cluster's addresses for a virtual host.
//
// Only one policy applies to a queue. So a federated queue gets a copy of its own with the upstream added,
// whose name ends with that of the original.
func (s migrationState) forward(
	actual *definitions.Application, series topology.Series, uris func(vhost string) []any,
) (items []definitions.Item) {
	federated := map[definitions.ID][]string{} // the names of queues, by their policy
	for _, id := range s.movable() {
		if s.wantsShovel(id) {
			items = append(items, migrationShovel(id, shovelName(id), uris(id.VHost), here(id.VHost), series))
			continue
		}
		policy := s.new.queues[id].PolicyName
		if strings.HasPrefix(policy, definitions.MigrationName) {
			_, policy, _ = strings.Cut(policy, " ")
		}
		original := definitions.ID{Kind: definitions.Policy, VHost: id.VHost, Name: policy}
		federated[original] = append(federated[original], regexp.QuoteMeta(id.Name))
	}
	priority := int64(1)
	for _, policy := range actual.Of(definitions.Policy) {
		if !policy.OfMigration() {
			priority = max(priority, policy.Priority()+1)
		}
	}
	upstreams := map[string]definitions.Item{}
	for id, names := range federated {
		upstreams[id.VHost] = definitions.NewItem(definitions.Parameter, map[string]any{
			"component": "federation-upstream", "vhost": id.VHost, "name": definitions.MigrationName,
			"value": map[string]any{
				"uri": uris(id.VHost), "ack-mode": "on-confirm", "trust-user-id": true,
				"consumer-tag": definitions.MigrationName,
			},
		})
		original, _ := actual.Find(id)
		definition := map[string]any{}
		maps.Copy(definition, original.Object("definition"))
		maps.DeleteFunc(definition, func(key string, _ any) bool { return strings.HasPrefix(key, "federation-") })
		definition["federation-upstream"] = definitions.MigrationName
		for i, chunk := range slices.Collect(slices.Chunk(names, queuesPerPolicy)) {
			items = append(items, definitions.NewItem(definitions.Policy, map[string]any{
				"name":    strings.TrimSpace(fmt.Sprint(definitions.MigrationName, "-", i+1, " ", id.Name)),
				"pattern": "^(?:" + strings.Join(chunk, "|") + ")$", "apply-to": "queues", "priority": priority,
				"definition": definition, "vhost": id.VHost,
			}))
		}
	}
	return slices.AppendSeq(items, maps.Values(upstreams))
}

// The names of shovels begin with these words, and end with that of their queue.
const (
	forwardPrefix = definitions.MigrationName + " "
	backPrefix    = definitions.MigrationName + "-back "
)

func shovelName(queue definitions.ID) string { return forwardPrefix + queue.Name }

// back returns the shovels that bring the messages of the new queues back. An old queue gets none while it
// lacks room, or is down: before 4.0, RabbitMQ would confirm its messages and drop them.
func (s migrationState) back(
	series topology.Series, uris func(vhost string) []any,
) (items []definitions.Item) {
	for _, id := range s.movable() {
		from, to := s.new.queues[id], s.old.queues[id]
		if (s.links[id].kind == "shovel back" || from.Messages != 0 && !to.overflowsWith(from)) && to.State.Runs() {
			items = append(items, migrationShovel(id, backPrefix+id.Name, here(id.VHost), uris(id.VHost), series))
		}
	}
	return items
}

// migrationShovel is a shovel between two queues of the same name. Its consumer can be told from others, and
// gives way to them.
func migrationShovel(
	queue definitions.ID, name string, from, to any, series topology.Series,
) definitions.Item {
	item := shovel(queue.VHost, name, from, queue.Name, to, queue.Name, series)
	item.Object("value")["src-consumer-args"] = map[string]any{
		"x-priority": int64(-1), "x-purpose": definitions.MigrationName,
	}
	return item
}

// QueueStatus is how far a queue has moved.
type QueueStatus struct {
	VHost string     `json:"vhost"`
	Name  string     `json:"name"`
	Old   QueueUsage `json:"old"`
	New   QueueUsage `json:"new"`
	// Link is "federation", "shovel" or "shovel back"; empty if the queue has none.
	Link string `json:"link,omitempty"`
	// ToDo is the next step; empty if the queue has moved.
	ToDo string `json:"toDo,omitempty"`
}

// QueueUsage is how a queue is used in one cluster.
type QueueUsage struct {
	// Messages is -1 if RabbitMQ can't count them.
	Messages int `json:"messages"`
	// Consumers are those of programs, without links.
	Consumers int `json:"consumers"`
	// Incoming is how many messages arrive in a second, from producers and over the link.
	Incoming float64 `json:"incoming"`
}

// MigrationStatus is how far a migration is.
type MigrationStatus struct {
	// Queues are those of the old cluster that can be moved.
	Queues []QueueStatus `json:"queues"`
	// Clients are those that still use the old cluster.
	Clients []Client `json:"clients"`
	// Missing are the old cluster's definitions that the stack lacks.
	Missing []definitions.ID `json:"missing"`
	// Messages are those left in the old queues, and Rate is by how many they shrink in a second.
	Messages int     `json:"messages"`
	Rate     float64 `json:"rate"`
}

func (s migrationState) status() MigrationStatus {
	status := MigrationStatus{Queues: []QueueStatus{}, Clients: append([]Client{}, s.old.clients...)}
	usage := func(q queueState) QueueUsage {
		return QueueUsage{q.Messages, q.Consumers, q.Stats.Published.Rate}
	}
	for _, id := range sortedIDs(s.old.queues) {
		if from := s.old.queues[id]; from.immovable() == "" {
			status.Queues = append(status.Queues,
				QueueStatus{id.VHost, id.Name, usage(from), usage(s.new.queues[id]), s.links[id].kind, s.toDo(id)})
			status.Messages += max(from.Messages, 0)
			status.Rate -= from.Growth.Rate
		}
	}
	return status
}

// toDo says what has to happen next for an old queue; nothing if it has moved.
func (s migrationState) toDo(id definitions.ID) string {
	const again = "run `warren migrate start`"
	from, to, link := s.old.queues[id], s.new.queues[id], s.links[id]
	switch {
	case from.Messages == unknown:
		return "RabbitMQ can't count its messages: check its node in the old cluster"
	case link.kind == "shovel back":
		return "its messages go back: run `warren migrate abort` to its end"
	case !to.there:
		return "it is not in the stack: " + again
	case from.Messages == 0 && from.Consumers == 0 && from.Stats.Published.Rate == 0:
		return ""
	case to.immovable() != "":
		return "the stack's queue of this name " + to.immovable()
	case link.kind == "":
		return "it has no link: " + again
	case link.trouble != "":
		return "its link does not run: " + link.trouble
	case from.Consumers > 0:
		return "move its consumers"
	case link.kind == "federation" && to.Consumers == 0 && from.Messages > 0 && s.wantsShovel(id):
		return "nobody consumes from it: " + again + " again, which moves its messages"
	case from.Stats.Published.Rate > 0:
		return "move its producers"
	case link.kind == "federation" && to.Consumers == 0:
		return "its messages wait to expire, or for room or a consumer in the stack"
	}
	return "wait for its messages"
}

// Obstacles returns a line for each reason why the old cluster can't be left yet.
func (s MigrationStatus) Obstacles() (lines []string) {
	for _, q := range s.Queues {
		if q.ToDo != "" {
			held := ""
			if q.Old.Messages > 0 {
				held = " holds " + topology.Plural(q.Old.Messages, "message")
			}
			lines = append(lines, fmt.Sprintf("queue %s in vhost %s%s: %s", q.Name, q.VHost, held, q.ToDo))
		}
	}
	for _, id := range s.Missing {
		if id.Kind != definitions.Queue { // which has its line
			lines = append(lines, id.String()+" is not in the stack: run `warren migrate start`")
		}
	}
	return append(lines, DescribeClients(s.Clients)...)
}

// DescribeClients returns a line for each user and host: "user app from 192.0.2.1 in vhost / has 2
// connections".
func DescribeClients(clients []Client) (lines []string) {
	count := map[string]int{}
	for _, c := range clients {
		count[c.String()]++
	}
	for _, client := range slices.Sorted(maps.Keys(count)) {
		lines = append(lines, client+" has "+topology.Plural(count[client], "connection"))
	}
	return lines
}

// refusal returns an error that lists some reasons, or nil if there are none.
func refusal(heading string, reasons []string) error {
	const most = 20
	if len(reasons) == 0 {
		return nil
	}
	if len(reasons) > most {
		reasons = append(slices.Clip(reasons[:most]), fmt.Sprintf("and %d more", len(reasons)-most))
	}
	return fmt.Errorf("%s:\n  %s", heading, strings.Join(reasons, "\n  "))
}
