package shovel

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// Letter is a message in a dead-letter queue.
type Letter struct {
	// Queue is the one that it last died in, Reason why, and Died when: the first entry of its header x-death.
	// All are empty if it was published to the dead-letter queue itself.
	Queue  string    `json:"queue"`
	Reason string    `json:"reason"`
	Died   time.Time `json:"died,omitzero"`
	// Message has its properties, its headers and its body.
	Message amqp.Publishing `json:"message"`
}

func letterOf(d amqp.Delivery) Letter {
	l := Letter{Message: again(d)}
	if deaths, _ := d.Headers["x-death"].([]any); len(deaths) > 0 {
		last, _ := deaths[0].(amqp.Table)
		l.Queue, _ = last["queue"].(string)
		l.Reason, _ = last["reason"].(string)
		l.Died, _ = last["time"].(time.Time)
	}
	return l
}

// Digest is the same only for letters that are alike in all.
type Digest [sha256.Size]byte

// Digest returns that of the letter.
func (l Letter) Digest() Digest {
	body := sha256.Sum256(l.Message.Body)
	l.Message.Body = body[:]
	return sha256.Sum256(fmt.Append(nil, l))
}

// Selection chooses dead letters. Those are chosen that match all fields which are set.
type Selection struct {
	// Queue is the one that they died in.
	Queue, Reason string
	// IDs are message IDs.
	IDs []string
	// Before and After bound when they died.
	Before, After time.Time
	// Among are digests of letters.
	Among map[Digest]bool
	// Count is how many are chosen at most, from the head of the queue. Looks change the order of a queue.
	Count int
}

func (s Selection) matches(l Letter) bool {
	return cmp.Or(s.Queue, l.Queue) == l.Queue && cmp.Or(s.Reason, l.Reason) == l.Reason &&
		(len(s.IDs) == 0 || slices.Contains(s.IDs, l.Message.MessageId)) &&
		(s.Before.IsZero() || !l.Died.IsZero() && l.Died.Before(s.Before)) &&
		(s.After.IsZero() || l.Died.After(s.After)) && (s.Among == nil || s.Among[l.Digest()])
}

// DeadLetters is a dead-letter queue.
//
// AMQP can't look at a message without taking it. So messages are taken and held, and given back by
// basic.nack, which does not count as a failed delivery since RabbitMQ 4.3. But a letter brings the failures
// of its former queue along, so that it may be over the limit already, and be dropped when it is given back.
// So a queue with the default limit gets a higher one meanwhile.
type DeadLetters struct {
	Cluster *cluster.Cluster
	Queue   rabbitmq.QueueName
	// Progress gets a line every few seconds.
	Progress io.Writer
}

// Outcome counts what became of the dead letters that were chosen.
type Outcome struct {
	// Done were seen, resent or dropped.
	Done int `json:"done"`
	// Left could not be resent, by the queue that they died in: it is gone or full. Those that name none
	// count for the empty name.
	Left map[string]int `json:"left,omitempty"`
}

// Look calls see with each chosen letter. If it loses its connection, it fails.
func (q DeadLetters) Look(ctx context.Context, s Selection, see func(Letter)) (Outcome, error) {
	return q.visit(ctx, s, false, func(_ *session, batch []amqp.Delivery) ([]bool, error) {
		for _, d := range batch {
			see(letterOf(d))
		}
		return slices.Repeat([]bool{true}, len(batch)), nil
	})
}

// Resend moves each chosen letter to the queue that it died in. It goes through the default exchange, because
// its own would give it to other queues as well.
func (q DeadLetters) Resend(ctx context.Context, s Selection) (Outcome, error) {
	to := destination{cluster: q.Cluster, vhost: q.Queue.VHost, limits: map[string]int{},
		route: func(d amqp.Delivery) (string, string) { return letterOf(d).Queue, letterOf(d).Queue }}
	return q.visit(ctx, s, true, func(session *session, batch []amqp.Delivery) ([]bool, error) {
		return to.publish(ctx, session, batch)
	})
}

// Drop deletes the chosen letters, some at a time, each after save has succeeded with it.
func (q DeadLetters) Drop(ctx context.Context, s Selection, save func([]Letter) error) (Outcome, error) {
	return q.visit(ctx, s, true, func(_ *session, batch []amqp.Delivery) ([]bool, error) {
		var letters []Letter
		for _, d := range batch {
			letters = append(letters, letterOf(d))
		}
		if err := save(letters); err != nil {
			return nil, wait.Abort(err)
		}
		return slices.Repeat([]bool{true}, len(batch)), nil
	})
}

// handler gets chosen letters, and reports for each whether it is done with.
type handler func(*session, []amqp.Delivery) (done []bool, err error)

// visit goes through the queue once. If remove is set, it acknowledges what is done with, and begins again
// when it loses its connection.
func (q DeadLetters) visit(
	ctx context.Context, s Selection, remove bool, handle handler,
) (o Outcome, err error) {
	info, err := q.Cluster.Queue(ctx, q.Queue.VHost, q.Queue.Name)
	if err != nil {
		return o, err
	}
	series, _ := topology.ParseSeries(q.Cluster.Outputs().RabbitMQSeries)
	v := &visit{DeadLetters: q, selection: s, remove: remove, handle: handle, outcome: &o}
	lift, err := needsLift(info, series)
	if err != nil {
		return o, err
	}
	if lift {
		var lower func() error
		if lower, err = q.liftLimit(ctx); err != nil {
			return o, err
		}
		defer func() {
			if !v.holds { // else they come back later, and the limit must still be high
				err = errors.Join(err, lower())
			}
		}()
	}
	var broken time.Time
	err = retry(ctx, administrator(q.Cluster, q.Queue.VHost), "the end of "+q.Queue.Name, &o.Done,
		func(session *session) error {
			if !broken.IsZero() {
				if err := q.returned(ctx, broken); err != nil {
					return err
				}
			}
			err := v.pass(ctx, session)
			if broken = time.Now(); err != nil && !remove {
				return wait.Abort(err)
			}
			return err
		})
	return o, err
}

// returned fails as long as a queue has not taken back what a connection had that broke at some time.
// Statistics are seconds old. If the queue has consumers, what is unacknowledged may be theirs.
func (q DeadLetters) returned(ctx context.Context, broken time.Time) error {
	info, err := q.Cluster.Queue(ctx, q.Queue.VHost, q.Queue.Name)
	const twoReports = 11 * time.Second
	since := time.Since(broken)
	if err == nil && (since < twoReports || info.Unacknowledged > 0 && since < stall/2) {
		return errors.New("the messages of a lost connection are not back in the queue")
	}
	return err
}

const (
	// highLimit is a delivery limit that no looks use up, and safeLimit the least that is left as it is.
	highLimit, safeLimit = 1_000_000, 1000
	// liftPrefix begins the names of the operator policies that lift a limit. The time follows.
	liftPrefix = "warren-dead-letters-"
)

// needsLift reports whether the delivery limit of a queue has to be lifted. It fails if messages can't be
// taken from the queue and given back unharmed.
func needsLift(q rabbitmq.Queue, series topology.Series) (bool, error) {
	var limits []float64
	for _, value := range []any{q.Arguments["x-delivery-limit"], q.Policy["delivery-limit"]} {
		if n, ok := value.(float64); ok {
			limits = append(limits, n)
		}
	}
	low := slices.ContainsFunc(limits, func(n float64) bool { return 0 <= n && n < safeLimit })
	lifted := strings.HasPrefix(q.OperatorPolicy, liftPrefix) // by a command that may end at any time
	switch {
	case q.Type == topology.StreamQueue:
		return false, fmt.Errorf("%s is a stream, from which no message can be removed", q.Name)
	case q.AutoDelete:
		return false, fmt.Errorf("%s was left alone: it deletes itself when its last consumer leaves", q.Name)
	case q.Type != topology.QuorumQueue, !low && !lifted && (len(limits) > 0 || !series.LimitsDeliveries()):
		return false, nil
	case !low && !series.DropsReturnedMessages() && (lifted || q.OperatorPolicy == ""):
		return true, nil
	}
	return false, fmt.Errorf("%s was left alone: its delivery limit would drop messages that are looked at. "+
		"Give it a policy with `delivery-limit: %d`, and no lower x-delivery-limit", q.Name, highLimit)
}

// liftLimit gives the queue a high delivery limit by an operator policy, which leaves its own policy in
// force. lower takes it back, and also removes those that commands which were killed have left a day ago.
func (q DeadLetters) liftLimit(ctx context.Context) (lower func() error, err error) {
	name := func(t time.Time) string { return liftPrefix + t.UTC().Format("20060102T150405.000000") }
	own, pattern := name(time.Now()), "^"+regexp.QuoteMeta(q.Queue.Name)+"$"
	err = q.Cluster.AskAny(ctx, func(api *rabbithole.Client) error {
		_, err := api.PutOperatorPolicy(q.Queue.VHost, own, rabbithole.OperatorPolicy{
			Pattern: pattern, ApplyTo: "queues", Definition: rabbithole.PolicyDefinition{"delivery-limit": highLimit},
		})
		return err
	})
	return func() error {
		return q.Cluster.AskAny(context.WithoutCancel(ctx), func(api *rabbithole.Client) error {
			all, err := api.ListOperatorPoliciesIn(q.Queue.VHost)
			for _, p := range all {
				old := strings.HasPrefix(p.Name, liftPrefix) && p.Name < name(time.Now().Add(-24*time.Hour))
				if err == nil && (p.Name == own || old) {
					_, err = api.DeleteOperatorPolicy(q.Queue.VHost, p.Name)
				}
			}
			return err
		})
	}, err
}

// visit is the work of one command.
type visit struct {
	DeadLetters
	selection Selection
	remove    bool
	handle    handler
	outcome   *Outcome
	// holds reports that the last session may not have given back all that it took.
	holds bool
}

// pass takes the messages that wait in the queue now, and gives back those that are not removed. So it does
// not come to letters that are resent and die again.
func (v *visit) pass(ctx context.Context, s *session) (err error) {
	waiting, err := s.ready(v.Queue.Name)
	if err != nil {
		return err
	}
	held := 0
	defer func() {
		kept := v.giveBack(s, held)
		v.holds, err = kept != nil, cmp.Or(err, kept)
	}()
	v.outcome.Left = map[string]int{}
	most, tell := cmp.Or(v.selection.Count, math.MaxInt), every(v.Progress)
	for taken := 0; taken < waiting && v.outcome.Done < most && ctx.Err() == nil; {
		batch, err := s.take(v.Queue.Name, waiting-taken)
		if err != nil {
			return err
		}
		if len(batch) == 0 {
			if ready, err := s.ready(v.Queue.Name); err != nil || ready == 0 {
				return err // other consumers have them, or they have expired
			}
			return fmt.Errorf("%s has messages and delivers none: it may have a single active consumer", v.Queue.Name)
		}
		taken, held = taken+len(batch), held+len(batch)
		chosen := slices.DeleteFunc(batch, func(d amqp.Delivery) bool { return !v.selection.matches(letterOf(d)) })
		chosen = chosen[:min(len(chosen), most-v.outcome.Done)]
		done, err := v.handle(s, chosen)
		for i := 0; err == nil && i < len(chosen); i++ {
			if !done[i] {
				v.outcome.Left[letterOf(chosen[i]).Queue]++
			} else if v.outcome.Done++; v.remove {
				held, err = held-1, chosen[i].Ack(false)
			}
		}
		if err != nil {
			return err
		}
		tell("Read %d of %d.", taken, waiting)
	}
	return context.Cause(ctx)
}

// giveBack gives back all that a session holds, and waits until the queue has handled that and the
// acknowledgements: to close the channel before would count as a failed delivery.
func (v *visit) giveBack(s *session, held int) error {
	s.watchdog.Reset(patience)
	if held > 0 {
		if err := s.Nack(0, true, true); err != nil {
			return err
		}
	}
	for last, since := -1, time.Now(); time.Since(since) < idle; time.Sleep(20 * time.Millisecond) {
		ready, err := s.ready(v.Queue.Name)
		if err != nil || ready >= held && ready == last {
			return err
		}
		if ready > last {
			since = time.Now()
		}
		last = ready
	}
	return nil // other consumers have them now
}

// binding is one as the management API lists it.
type binding struct {
	VHost, Source, Destination string
	Type                       string `json:"destination_type"`
	Key                        string `json:"routing_key"`
}

// FindDeadLetters returns the dead-letter queues of a cluster.
func FindDeadLetters(ctx context.Context, c *cluster.Cluster) ([]rabbitmq.QueueName, error) {
	return cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) ([]rabbitmq.QueueName, error) {
		var bindings []binding
		queues, err := c.RabbitMQ().Queues(ctx, node.NodeName)
		consumers, uncounted := c.RabbitMQ().Consumers(ctx, node.NodeName)
		err = errors.Join(err, uncounted, c.Get(ctx, node, "bindings", &bindings))
		return slices.DeleteFunc(deadLetterQueues(queues, bindings),
			func(q rabbitmq.QueueName) bool { return consumers[q] > 0 }), err
	})
}

// deadLetterQueues returns the queues in which dead letters stay: those that other queues send them to, and
// that do not pass them on after a delay.
func deadLetterQueues(queues []rabbitmq.Queue, bindings []binding) (found []rabbitmq.QueueName) {
	type route struct{ vhost, exchange, key any } // the key is nil if letters keep their own
	routes := map[route]bool{}
	for _, q := range queues {
		if exchange := setting(q, "dead-letter-exchange"); exchange != nil {
			routes[route{q.VHost, exchange, setting(q, "dead-letter-routing-key")}] = true
		}
	}
	targets := map[rabbitmq.QueueName]bool{}
	for r := range routes {
		for _, b := range bindings {
			matches := r.key == b.Key || b.Source != "" &&
				(r.key == nil || b.Key == "" || strings.ContainsAny(b.Key, "#*"))
			if r.vhost == b.VHost && r.exchange == b.Source && b.Type == "queue" && matches {
				targets[rabbitmq.QueueName{VHost: b.VHost, Name: b.Destination}] = true
			}
		}
	}
	for _, q := range queues {
		delays := setting(q, "message-ttl") != nil && setting(q, "dead-letter-exchange") != nil
		if targets[q.FullName()] && !delays && q.Type != topology.StreamQueue {
			found = append(found, q.FullName())
		}
	}
	return found
}
