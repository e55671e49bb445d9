package live

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/internal/wait"
	"warren/topology"
)

// inUseError says that something is not to be removed, and why.
type inUseError struct {
	ID definitions.ID
	// Why has at least one reason.
	Why []string
}

func (e *inUseError) Error() string {
	return fmt.Sprintf("%s is not removed: it %s", e.ID, strings.Join(e.Why, ", and "))
}

// uses returns an *inUseError for each thing whose removal would lose messages, take a queue from its
// consumers, or take along what the files never named. going has all that is removed.
func (s *State) uses(
	ctx context.Context, removals []definitions.Change, going map[definitions.ID]bool,
) ([]error, error) {
	var refusals []error
	live := queueInspector{state: s}
	defer live.close()
	for _, removal := range removals {
		var why []string
		var err error
		switch removal.Kind {
		case definitions.Queue:
			why, err = s.usesOfQueue(ctx, &live, removal.ID, s.shovelsFrom(removal.ID, going))
		case definitions.Exchange:
			why, err = s.usesOfExchange(ctx, removal.ID, going)
		case definitions.VHost:
			why, err = s.usesOfVHost(ctx, removal.ID, going)
		}
		if err != nil {
			return nil, err
		}
		if len(why) > 0 {
			refusals = append(refusals, &inUseError{removal.ID, why})
		}
	}
	return refusals, nil
}

// statisticsDelay is how long RabbitMQ's statistics can still show a consumer that has left.
const statisticsDelay = 20 * time.Second

// stillUnused looks into a queue again right before it is deleted. Much may have happened since the first
// look. The shovels that went before the queue may need a moment to leave it.
func (s *State) stillUnused(ctx context.Context, queue definitions.ID, going map[definitions.ID]bool) error {
	look := func(ctx context.Context) error {
		refusals, err := s.uses(ctx, []definitions.Change{{ID: queue}}, nil)
		return errors.Join(append(refusals, err)...)
	}
	if s.shovelsFrom(queue, going) == 0 {
		return look(ctx)
	}
	return wait.Within(ctx, statisticsDelay, time.Second, "shovels to leave "+queue.String(), look)
}

// shovelsFrom counts the shovels that go and consume from a queue. They go before it.
func (s *State) shovelsFrom(queue definitions.ID, going map[definitions.ID]bool) int {
	n := 0
	for _, parameter := range s.Actual.Of(definitions.Parameter) {
		value, _ := parameter.Properties["value"].(map[string]any)
		reads := definitions.Text(value["src-queue"]) == queue.Name && readsHere(value["src-uri"], queue.VHost)
		if going[parameter.ID] && reads {
			n++
		}
	}
	return n
}

// readsHere reports whether a shovel certainly reads from a virtual host of its own cluster. It picks any of
// its addresses, and one with a host may be another cluster's.
func readsHere(uri any, vhost string) bool {
	addresses, isList := uri.([]any)
	if !isList {
		addresses = []any{uri}
	}
	return !slices.ContainsFunc(addresses, func(address any) bool {
		u, _, err := definitions.ParseAddress(definitions.Text(address))
		if err != nil || u.Host != "" {
			return true
		}
		named := topology.DefaultVirtualHost
		if u.Path != "" {
			named = strings.TrimPrefix(u.Path, "/")
		}
		return named != vhost
	})
}

// usesOfQueue asks the queue itself, and the statistics, which also count what consumers hold. Consumers of
// shovels that are removed too are not counted.
func (s *State) usesOfQueue(
	ctx context.Context, live *queueInspector, id definitions.ID, shovels int,
) ([]string, error) {
	var queue struct {
		Type      string         `json:"type"`
		State     rabbitmq.State `json:"state"`
		Messages  int            `json:"messages"`
		Consumers int            `json:"consumers"`
	}
	queue.Messages = unknown // the answer leaves them out where there are no statistics
	// Not with ?columns=: a queue without statistics yet would be answered as an empty list, not as an object.
	there, err := s.Find(ctx, pathOf("queues", id.VHost, id.Name), &queue)
	if err != nil {
		return nil, fmt.Errorf("look into %s: %w", id, err)
	}
	if !there {
		return nil, nil
	}
	// Without its leader, a replicated queue says that it is empty. RabbitMQ would then delete all its messages.
	if queue.Type != topology.ClassicQueue && (queue.Messages == unknown || !queue.State.Runs()) {
		return []string{"may hold messages, which RabbitMQ can't count just now: try again in a few seconds, and " +
			"run `warren doctor` if that does not help"}, nil
	}
	messages, consumers, err := live.inspect(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("look into %s: %w", id, err) // what can't be seen is not taken for empty
	}
	var why []string
	if messages = max(messages, queue.Messages); messages > 0 {
		why = append(why, "holds "+topology.Plural(messages, "message"))
	}
	if consumers = max(consumers, queue.Consumers) - shovels; consumers > 0 {
		why = append(why, "has "+topology.Plural(consumers, "consumer"))
	}
	return why, nil
}

// usesOfExchange finds bindings that the files never had. It asks for those that begin at the exchange: the
// definitions leave out what leads to exclusive queues.
func (s *State) usesOfExchange(
	ctx context.Context, id definitions.ID, going map[definitions.ID]bool,
) ([]string, error) {
	var from []struct{}
	path := pathOf("exchanges", id.VHost, id.Name, "bindings", "source")
	if err := s.Get(ctx, path, &from); err != nil {
		return nil, fmt.Errorf("look into %s: %w", id, err)
	}
	others := len(from)
	for _, binding := range s.Actual.Of(definitions.Binding) {
		begins := binding.Text("source") == id.Name
		leads := binding.Text("destination_type") == "exchange" &&
			binding.Text("destination") == id.Name
		switch {
		case binding.VHost != id.VHost:
		case begins && going[binding.ID]:
			others--
		case !begins && leads && !going[binding.ID]:
			others++
		}
	}
	if others <= 0 {
		return nil, nil
	}
	return []string{"has " + topology.Plural(others, "binding") + " that the files never named"}, nil
}

// usesOfVHost finds what is in a virtual host and was never in the files. Exchanges that RabbitMQ has named,
// and the rights of the administrator and of Warren's own users, go with the rest. Queues that RabbitMQ has
// named do not: they may hold messages.
func (s *State) usesOfVHost(
	ctx context.Context, id definitions.ID, going map[definitions.ID]bool,
) ([]string, error) {
	var why []string
	if vhost, _ := s.Actual.Find(id); vhost.Properties[definitions.KeyProtected] == true {
		why = append(why, "is protected from deletion, until you run `"+
			terminal.ShellJoin("rabbitmqctl", "disable_vhost_deletion_protection", id.Name)+"`")
	}
	exclusive, queues, err := s.queuesIn(ctx, id, going)
	if err != nil {
		return nil, err
	}
	if exclusive > 0 {
		why = append(why, "has "+topology.Plural(exclusive, "exclusive queue")+" of connected clients")
	}
	actual := s.Actual.Portable(nil, topology.ManagedTag)
	for _, kind := range definitions.Kinds {
		others := 0
		for _, item := range actual.Of(kind) {
			if item.VHost == id.Name && !going[item.ID] {
				others++
			}
		}
		switch kind {
		case definitions.Permission:
			continue
		case definitions.Queue:
			others = queues
		}
		if others > 0 {
			why = append(why, "has "+topology.Plural(others, string(kind))+" that the files never named")
		}
	}
	return why, nil
}

// queuesIn counts the queues in a virtual host that are not in going, exclusive ones apart. It asks for them:
// the definitions leave out exclusive queues, and are as old as the first look.
func (s *State) queuesIn(
	ctx context.Context, vhost definitions.ID, going map[definitions.ID]bool,
) (exclusive, others int, err error) {
	var queues []struct {
		Name      string `json:"name"`
		Exclusive bool   `json:"exclusive"`
	}
	if _, err := s.Find(ctx, pathOf("queues", vhost.Name)+"?disable_stats=true", &queues); err != nil {
		return 0, 0, fmt.Errorf("look into %s: %w", vhost, err)
	}
	for _, queue := range queues {
		switch {
		case queue.Exclusive:
			exclusive++
		case !going[definitions.ID{Kind: definitions.Queue, VHost: vhost.Name, Name: queue.Name}]:
			others++
		}
	}
	return exclusive, others, nil
}

// stillEmpty looks into a virtual host again right before it is deleted. The queues that were to go have gone
// by then, so that each one there is new.
func (s *State) stillEmpty(ctx context.Context, vhost definitions.ID) error {
	exclusive, others, err := s.queuesIn(ctx, vhost, nil)
	if n := exclusive + others; err == nil && n > 0 {
		err = &inUseError{vhost, []string{"has " + topology.Plural(n, "queue") + " that came in the meantime"}}
	}
	return err
}

// connectTimeout bounds opening a connection to a virtual host.
const connectTimeout = 30 * time.Second

// queueInspector look into queues over connections that they keep, one for each virtual host.
type queueInspector struct {
	state       *State
	connections map[string]*amqp.Connection
}

// inspect asks a queue itself how many messages wait in it and how many consumers it has: statistics are
// seconds old. What consumers hold without having acknowledged it is not counted.
func (l *queueInspector) inspect(
	ctx context.Context, id definitions.ID,
) (messages, consumers int, err error) {
	connection, open := l.connections[id.VHost]
	if !open {
		if connection, err = l.state.connect(ctx, id.VHost); err != nil {
			return 0, 0, err
		}
		if l.connections == nil {
			l.connections = map[string]*amqp.Connection{}
		}
		l.connections[id.VHost] = connection
	}
	channel, err := connection.Channel()
	if err != nil {
		return 0, 0, err
	}
	queue, err := channel.QueueDeclarePassive(id.Name, true, false, false, false, nil)
	if err != nil {
		return 0, 0, err // which has closed the channel
	}
	return queue.Messages, queue.Consumers, channel.Close()
}

func (l *queueInspector) close() {
	for _, connection := range l.connections {
		_ = connection.Close() // it was only looked through
	}
}

// connect opens an administrator's connection to a virtual host of the node.
func (s *State) connect(ctx context.Context, vhost string) (*amqp.Connection, error) {
	endpoint := ""
	for i, node := range s.cluster.Outputs().Nodes {
		if outputs := s.cluster.Outputs(); node.Name == s.node.Name && i < len(outputs.AMQPURLs) {
			endpoint = outputs.AMQPURLs[i]
		}
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Host == "" {
		return nil, errors.New("an AMQP endpoint of the stack is not a URI") // the error would show the password
	}
	u.Path, u.RawPath = "/"+vhost, "/"+url.PathEscape(vhost)
	u.User = url.UserPassword(s.cluster.Outputs().Username, s.cluster.Outputs().Password)
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	connection, err := s.cluster.DialAMQP(ctx, u.String(), nil)
	if err != nil {
		return nil, fmt.Errorf("open an AMQP connection to vhost %s: %w", vhost, err)
	}
	return connection, nil
}
