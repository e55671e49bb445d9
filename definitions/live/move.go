package live

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

const (
	shovelPlugin = "rabbitmq_shovel"
	// stallTimeout is for how long a move goes on without progress.
	stallTimeout = 5 * time.Minute
)

// Moved is what became of a move.
type Moved struct {
	// Changes are what was created and removed, in this order.
	Changes []Result `json:"changes"`
	// Left is what is to be done by hand after a move that came to its end.
	Left []string `json:"left,omitempty"`
}

// Move declares the new queue if it is missing, binds it like the old one, and takes the old one's bindings
// away. A shovel then moves the messages until no more arrive in the old queue. tell hears what it waits for.
//
// The next move goes on from wherever one was interrupted, and loses nothing.
func (s *State) Move(ctx context.Context, move Move, tell func(string)) (Moved, error) {
	target, err := s.Target()
	if err != nil {
		return Moved{}, err
	}
	if !target.Enables(shovelPlugin) {
		return Moved{}, s.errPlugins("moving messages", shovelPlugin)
	}
	if err := s.GrantAdministrator(ctx); err != nil {
		return Moved{}, err
	}
	m := &mover{
		move: move, run: &run{state: s, desired: &definitions.Application{}}, series: target.Series, report: tell,
		now: time.Now, least: unknown,
	}
	return m.finish(ctx, time.Second)
}

// errPlugins says that some work needs plugins which the cluster lacks.
func (s *State) errPlugins(work string, plugins ...string) error {
	return fmt.Errorf("%s needs plugins that are not enabled. Add them in Pulumi.%[2]s.yaml, and run "+
		"`warren up --stack %[2]s`:\n  warren:plugins: [%s]", work, s.cluster.Outputs().Stack,
		strings.Join(plugins, ", "))
}

// mover is a move under way.
type mover struct {
	move   Move
	run    *run
	series topology.Series
	report func(string)
	now    func() time.Time

	// known is from when on the new queue was seen; zero if it was not.
	known time.Time
	// since is from when on the old queue was seen empty and delivered no more than this.
	since     time.Time
	delivered int
	// least is the smallest number of messages that the old queue was seen with.
	least int
	// refusal is why the move can't go on, however often it is tried.
	refusal error
	left    []string
}

// finish brings the move to its end, with a look every interval.
func (m *mover) finish(ctx context.Context, interval time.Duration) (Moved, error) {
	goal := m.move.ID(m.move.From).String() + " to stay empty"
	err := wait.Progress(ctx, stallTimeout, interval, goal, m.proceed)
	if m.refusal != nil {
		err = m.refusal
	} else if err != nil {
		err = fmt.Errorf("%w\nNo message is lost, and the shovel keeps running if it was started. "+
			"Run the same command again to finish the move", err)
	}
	return Moved{append([]Result{}, m.run.results...), m.left}, err
}

// proceed looks and does the next step. Its error says what is missing.
func (m *mover) proceed(ctx context.Context) error {
	seen, err := m.observe(ctx)
	if err != nil {
		return err
	}
	next, err := m.move.next(seen)
	switch {
	case err != nil:
		return m.refuse(err)
	case next.wait != "":
		m.report(next.wait)
		missing := m.missing(seen.from.Messages)
		return wait.At(m.least, missing)
	case len(next.create)+len(next.remove) == 0:
		_, owned := m.run.state.Owned[m.move.ID(m.move.From)]
		m.left = m.move.afterwards(seen, owned)
		return nil
	}
	err = m.do(ctx, next)
	var refused *rabbitmq.StatusError
	switch {
	case errors.As(err, &refused) && refused.Method != http.MethodGet &&
		refused.Code < http.StatusInternalServerError:
		return m.refuse(err)
	case err != nil:
		return err
	}
	type changes int // another stage than as many messages
	return wait.At(changes(len(m.run.results)), errors.New("queues, bindings and shovel are being changed"))
}

func (m *mover) refuse(why error) error {
	m.refusal = why
	return wait.Abort(why)
}

// missing says how far the move is.
func (m *mover) missing(messages int) error {
	if messages != unknown && (m.least == unknown || messages < m.least) {
		m.least = messages
	}
	switch m.least {
	case unknown:
		return errors.New("it can't count its messages")
	case 0:
		return fmt.Errorf("it was empty, but programs that publish to it by its name may send more: let them "+
			"publish to %s", m.move.To)
	}
	return fmt.Errorf("it holds %s", topology.Plural(m.least, "message"))
}

// do makes the changes of a step.
func (m *mover) do(ctx context.Context, next step) error {
	if err := m.run.all(ctx, creations(next.create)); err != nil {
		return err
	}
	for _, item := range next.remove {
		if err := m.run.state.remove(ctx, item, nil); err != nil {
			return fmt.Errorf("remove %s: %w", item.ID, err)
		}
		m.run.results = append(m.run.results, Result{ID: item.ID, Done: Removed})
	}
	return nil
}

// observe asks the node that changes are asked of. If it does not answer, another one takes its place.
func (m *mover) observe(ctx context.Context) (seen moveState, err error) {
	state := m.run.state
	nodes := append([]topology.NodeOutput{state.node}, state.cluster.Outputs().Nodes...)
	err = state.onAnyNode(ctx, nodes, func() (err error) {
		seen, err = m.observeOnNode(ctx)
		return err
	})
	return seen, err
}

func (m *mover) observeOnNode(ctx context.Context) (moveState, error) {
	state, seen := m.run.state, moveState{series: m.series}
	for name, queue := range map[string]*queueState{m.move.From: &seen.from, m.move.To: &seen.to} {
		var err error
		if *queue, err = state.readQueue(ctx, m.move.ID(name)); err != nil {
			return moveState{}, err
		}
	}
	if !seen.to.there && m.move.New != nil {
		vhost, _ := state.Actual.Find(definitions.ID{Kind: definitions.VHost, Name: m.move.VHost})
		seen.to.Type = cmp.Or(m.move.New.QueueType(), vhost.Text("default_queue_type"), topology.ClassicQueue)
		seen.to.Arguments = m.move.New.Object("arguments")
		seen.to.AutoDelete, _ = m.move.New.Properties["auto_delete"].(bool)
		seen.to.Durable, _ = m.move.New.Properties["durable"].(bool)
	}
	var err error
	if seen.shovel, err = m.leadsTo(ctx, m.move); err != nil {
		return moveState{}, err
	}
	back, err := m.leadsTo(ctx, m.move.reversed())
	if err != nil {
		return moveState{}, err
	}
	seen.back = back == m.move.From
	if seen.from.Messages == 0 && seen.shovel == "" && !seen.from.Exclusive {
		// This may be the end, and statistics are seconds old.
		live := queueInspector{state: state}
		defer live.close()
		if seen.from.Messages, _, err = live.inspect(ctx, m.move.ID(m.move.From)); err != nil {
			return moveState{}, err
		}
	}
	m.remember(&seen)
	return seen, nil
}

// leadsTo is the queue to which the shovel of a move leads; empty if there is none.
func (m *mover) leadsTo(ctx context.Context, move Move) (queue string, err error) {
	var shovel struct {
		Value struct {
			To string `json:"dest-queue"`
		} `json:"value"`
	}
	path := pathOf("parameters", "shovel", move.VHost, move.shovel(m.series).Text("name"))
	_, err = m.run.state.Find(ctx, path, &shovel)
	return shovel.Value.To, err
}

// remember adds what only several looks together show.
func (m *mover) remember(seen *moveState) {
	now := m.now()
	if m.known.IsZero() && (seen.to.there || seen.shovel == m.move.To) {
		m.known = now
	}
	if seen.existed = !m.known.IsZero(); seen.existed {
		seen.age = now.Sub(m.known)
	}
	if seen.from.Messages != 0 || seen.from.Stats.Delivered != m.delivered || m.since.IsZero() {
		m.since, m.delivered = now, seen.from.Stats.Delivered
	}
	seen.quiet = now.Sub(m.since)
}

// readQueue looks at a queue that may not be there.
func (s *State) readQueue(ctx context.Context, id definitions.ID) (queueState, error) {
	queue := queueState{Messages: unknown} // the answer leaves them out where there are no statistics
	path := pathOf("queues", id.VHost, id.Name)
	var err error
	if queue.there, err = s.Find(ctx, path, &queue); err != nil || !queue.there {
		return queue, err
	}
	if !queue.State.Runs() {
		queue.Messages = unknown
	}
	if len(queue.Policy) == 0 { // 3.10 tells only the names
		queue.Policy = s.policies(id.VHost, queue.PolicyName, queue.OperatorPolicyName)
	}
	var bindings []map[string]any
	_, err = s.Find(ctx, path+"/bindings", &bindings)
	queue.bindings = definitions.BindingsOf(bindings)
	return queue, err
}

// policies are what a policy and an operator policy say together.
func (s *State) policies(vhost, policy, operatorPolicy string) map[string]any {
	all := map[string]any{}
	for _, id := range []definitions.ID{
		{Kind: definitions.Policy, VHost: vhost, Name: policy},
		{Kind: definitions.OperatorPolicy, VHost: vhost, Name: operatorPolicy},
	} {
		item, _ := s.Actual.Find(id)
		maps.Copy(all, item.Object("definition"))
	}
	return all
}

// Successor describes the new queue of a move: one of a type, or of the old queue's type if that is empty. It
// has the old queue's arguments, except those that arguments replaces, or leaves out with an empty value.
// dropped are those that it can't have: x-expires, and what queues of the type don't know.
func (s *State) Successor(
	move Move, queueType string, arguments map[string]string,
) (queue definitions.Item, dropped []string, err error) {
	target, err := s.Target()
	if err != nil {
		return definitions.Item{}, nil, err
	}
	old, _ := s.Actual.Find(move.ID(move.From))
	queueType = cmp.Or(queueType, old.QueueType(), topology.ClassicQueue)
	inherited := old.Object("arguments")
	wanted := map[string]any{}
	for _, name := range slices.Sorted(maps.Keys(inherited)) {
		_, replaced := arguments[name]
		switch {
		case replaced:
		case queueType == topology.QuorumQueue && inherited[name] == "reject-publish-dlx":
			wanted[name] = "reject-publish" // the nearest that quorum queues know
		case name != "x-expires" && !definitions.OfOtherQueues(queueType, name):
			wanted[name] = inherited[name]
		default:
			dropped = append(dropped, name)
		}
	}
	for name, written := range arguments {
		if written != "" {
			wanted[name] = definitions.Scalar(written)
		}
	}
	limit := "x-delivery-limit"
	_, decided := arguments[limit]
	becomesQuorum := queueType == topology.QuorumQueue && old.QueueType() != topology.QuorumQueue
	if becomesQuorum && target.Series.LimitsDeliveries() && !decided {
		wanted[limit] = int64(-1) // the old queue discards no message because it comes back often
	}
	wanted[topology.QueueTypeArgument] = queueType
	return definitions.Item{ID: move.ID(move.To), Properties: map[string]any{
		"name": move.To, "vhost": move.VHost, "durable": true, "auto_delete": false, "arguments": wanted,
	}}, dropped, nil
}
