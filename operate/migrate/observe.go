package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/english"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// snapshot is the observed state of both clusters. All decisions are derived from a snapshot and the
// options.
type snapshot struct {
	// old is the cluster that is being migrated from, and stack is the Warren cluster that is being migrated
	// to.
	old, stack clusterView
	// target describes what the stack supports.
	target definitions.Target
	// links contains the shovels that move messages between the clusters, keyed by their source queue. This
	// package calls such a shovel a link.
	links map[definitions.ID]link
	// record is the migration's persistent state.
	record record
	// samples contains the elements of record.Samples, keyed by queue. A sample is the result of inspecting
	// the messages in a queue of the old cluster.
	samples map[definitions.ID]sample
}

// clusterView is the observed state of one cluster.
type clusterView struct {
	definitions *definitions.Application
	series      topology.Series
	// queues excludes the migration's catch-all queues, which receive messages whose destination queue is
	// missing. Those are in catchAll, indexed by virtual host.
	queues   map[definitions.ID]queue
	catchAll map[string]queue
	clients  []Client
	nodes    []rabbitmq.Node
}

// Client is an application's connection.
type Client struct {
	User     string `json:"user"`
	VHost    string `json:"vhost"`
	Host     string `json:"peerHost"`
	Protocol string `json:"protocol"`
}

func (c Client) String() string {
	return fmt.Sprintf("user %s from %s in vhost %s", c.User, cmp.Or(c.Host, "the cluster itself"), c.VHost)
}

// DescribeClients returns one line for each user, host and virtual host, such as "user app from 192.0.2.1 in
// vhost / has 2 connections".
func DescribeClients(clients []Client) []string {
	connections := map[string]int{}
	for _, client := range clients {
		connections[client.String()]++
	}
	var lines []string
	for _, client := range slices.Sorted(maps.Keys(connections)) {
		lines = append(lines, client+" has "+english.Plural(connections[client], "connection"))
	}
	return lines
}

// sortedQueues returns the queues, ordered by virtual host and name.
func (s clusterView) sortedQueues() []queue {
	return slices.SortedFunc(maps.Values(s.queues), func(a, b queue) int {
		return cmp.Or(strings.Compare(a.VHost, b.VHost), strings.Compare(a.Name, b.Name))
	})
}

func (s clusterView) hasClientsIn(vhost string) bool {
	return slices.ContainsFunc(s.clients, func(c Client) bool { return c.VHost == vhost })
}

// alarms returns one line for each resource alarm. An alarm on any node blocks publishers on all nodes.
func (s clusterView) alarms() []string {
	var lines []string
	for _, node := range s.nodes {
		if node.MemoryAlarm {
			lines = append(lines, node.Name+" has a memory alarm")
		}
		if node.DiskAlarm {
			lines = append(lines, node.Name+" has a disk alarm")
		}
	}
	return lines
}

// observe reads the definitions and statistics of both clusters, and the state of the links.
func (m *Migration) observe(ctx context.Context) (snapshot, error) {
	var snap snapshot
	var err error
	snap.old, err = observeCluster(ctx, m.Old)
	if err != nil {
		return snapshot{}, fmt.Errorf("querying the old cluster: %w", err)
	}
	snap.stack, err = observeCluster(ctx, m.New)
	if err != nil {
		return snapshot{}, fmt.Errorf("querying the stack: %w", err)
	}
	snap.target, err = m.New.Target()
	if err != nil {
		return snapshot{}, err
	}
	snap.links, err = m.observeLinks(ctx)
	if err != nil {
		return snapshot{}, err
	}
	current, err := m.readRecord(ctx)
	if err != nil {
		return snapshot{}, err
	}
	snap.setRecord(current)
	return snap, nil
}

// setRecord stores the record and its samples in the snapshot.
func (s *snapshot) setRecord(r record) {
	s.record = r
	s.samples = map[definitions.ID]sample{}
	for _, sampled := range r.Samples {
		s.samples[sampled.Queue] = sampled
		if q, exists := s.old.queues[sampled.Queue]; exists {
			q.ownGets = sampled.Gets
			s.old.queues[sampled.Queue] = q
		}
	}
}

func observeCluster(ctx context.Context, state *live.State) (clusterView, error) {
	// This request comes first, because List switches to another node if the current node is down.
	var overview struct {
		Version string `json:"rabbitmq_version"`
	}
	if err := state.List(ctx, "overview?columns=rabbitmq_version", &overview); err != nil {
		return clusterView{}, err
	}
	series, known := topology.SeriesOfTag(overview.Version)
	if !known {
		return clusterView{}, fmt.Errorf("cannot parse the RabbitMQ version %q", overview.Version)
	}
	if err := state.Refresh(ctx); err != nil {
		return clusterView{}, err
	}
	view := clusterView{definitions: state.Actual, series: series}
	err := state.List(ctx, "nodes?columns=name,mem_alarm,disk_free_alarm,disk_free,disk_free_limit", &view.nodes)
	if err != nil {
		return clusterView{}, err
	}
	if err := view.readQueues(ctx, state); err != nil {
		return clusterView{}, err
	}
	if err := view.readConsumers(ctx, state); err != nil {
		return clusterView{}, err
	}
	if err := view.readClients(ctx, state); err != nil {
		return clusterView{}, err
	}
	return view, nil
}

func (s *clusterView) readQueues(ctx context.Context, state *live.State) error {
	queues, err := list(ctx, state, "queues?columns="+queueColumns, queue{Messages: unknownCount})
	if err != nil {
		return err
	}
	s.queues = map[definitions.ID]queue{}
	s.catchAll = map[string]queue{}
	for _, q := range queues {
		q.exists = true
		q.series = s.series
		if !q.State.IsRunning() {
			q.Messages = unknownCount
		}
		if q.Name == catchAllName {
			s.catchAll[q.VHost] = q
		} else {
			s.queues[q.id()] = q
		}
	}
	return nil
}

// recount returns a queue with its latest message counts. It returns an error if they are not available.
func recount(ctx context.Context, state *live.State, q queue) (queue, error) {
	counts := struct {
		Messages int   `json:"messages"`
		Bytes    int64 `json:"message_bytes"`
	}{Messages: unknownCount}
	path := live.Path("queues", q.VHost, q.Name) + "?columns=messages,message_bytes"
	if err := state.List(ctx, path, &counts); err != nil {
		return queue{}, fmt.Errorf("counting the messages of %s: %w", q.id(), err)
	}
	if counts.Messages == unknownCount {
		return queue{}, fmt.Errorf("RabbitMQ cannot count the messages of %s", q.id())
	}
	q.Messages = counts.Messages
	q.Bytes = counts.Bytes
	return q, nil
}

func (s *clusterView) readConsumers(ctx context.Context, state *live.State) error {
	type consumer struct {
		Queue     rabbitmq.QueueName
		Arguments map[string]any
	}
	consumers, err := list(ctx, state, "consumers?columns=queue,arguments", consumer{})
	if err != nil {
		return err
	}
	for _, c := range consumers {
		q, exists := s.queues[queueID(c.Queue.VHost, c.Queue.Name)]
		// Count only the consumers of applications. The consumer of a link identifies itself with
		// purposeArgument.
		if exists && c.Arguments[purposeArgument] != definitions.MigrationName {
			q.consumers++
			s.queues[q.id()] = q
		}
	}
	return nil
}

// readClients lists the connections, except those of the links and of Warren's agents.
func (s *clusterView) readClients(ctx context.Context, state *live.State) error {
	type connection struct {
		User, VHost string
		Host        string `json:"peer_host"`
		Protocol    string
	}
	connections, err := list(ctx, state, "connections?columns=user,vhost,peer_host,protocol", connection{})
	if err != nil {
		return err
	}
	for _, c := range connections {
		if c.User != definitions.MigrationName && c.User != topology.AgentUsername {
			s.clients = append(s.clients, Client(c))
		}
	}
	return nil
}

// list reads a list from the management API. Each element starts as a copy of initial. If a JSON value has
// the wrong type for its field, the field keeps its initial value. That is not an error, because RabbitMQ
// encodes empty objects as [] and some missing values as strings.
func list[T any](ctx context.Context, state *live.State, path string, initial T) ([]T, error) {
	var texts []json.RawMessage
	if err := state.List(ctx, path, &texts); err != nil {
		return nil, err
	}
	elements := make([]T, len(texts))
	for i, text := range texts {
		elements[i] = initial
		err := json.Unmarshal(text, &elements[i])
		if _, wrongType := errors.AsType[*json.UnmarshalTypeError](err); err != nil && !wrongType {
			return nil, err
		}
	}
	return elements, nil
}

// observeLinks combines the shovels in the stack's definitions with their state.
func (m *Migration) observeLinks(ctx context.Context) (map[definitions.ID]link, error) {
	shovels := migrationShovels(m.New.Actual)
	links := map[definitions.ID]link{}
	if len(shovels) == 0 {
		return links, nil
	}
	workers, err := m.listWorkers(ctx)
	if err != nil {
		return nil, err
	}
	// The problem of a running shovel is empty.
	problems := map[shovelName]string{}
	for _, w := range workers {
		problem, listed := problems[w.shovelName]
		switch {
		case slices.Contains([]string{"running", "flow", "blocked"}, w.State):
			problems[w.shovelName] = ""
		case !listed || problem != "": // A stale entry must not hide a shovel that runs on another node.
			problems[w.shovelName] = extractReason(m.redact(cmp.Or(w.Reason, w.State)))
		}
	}
	var missing []shovelName
	for _, shovel := range shovels {
		name := nameOfShovel(shovel)
		if _, listed := problems[name]; !listed {
			missing = append(missing, name)
			problems[name] = "it has not started yet"
		}
	}
	var overdue []shovelName
	m.missingWorkers, overdue = m.missingWorkers.update(missing, time.Now())
	for _, shovel := range shovels {
		name := nameOfShovel(shovel)
		value := shovel.Object("value")
		l := link{
			back: strings.HasPrefix(name.Name, backPrefix), problem: problems[name],
			needsRestart: slices.Contains(overdue, name),
		}
		l.prefetch, _ = definitions.NormalizeNumber(value["src-prefetch-count"]).(int64)
		links[sourceOf(shovel)] = l
	}
	return links, nil
}

// erlangString matches a quoted string in an Erlang term.
var erlangString = regexp.MustCompile(`"((?:[^"\\]|\\.)*)"`)

// extractReason extracts the readable text from the Erlang term that RabbitMQ reports when a shovel fails.
func extractReason(reason string) string {
	longest := ""
	for _, match := range erlangString.FindAllStringSubmatch(reason, -1) {
		if len(match[1]) > len(longest) {
			longest = match[1]
		}
	}
	// A string without spaces is only a name, so the explanation must be in the rest of the term.
	if !strings.Contains(longest, " ") {
		longest = strings.NewReplacer(`<<"`, "", `">>`, "", `"/utf8>>`, "").Replace(reason)
	}
	return strings.Join(strings.Fields(longest), " ")
}
