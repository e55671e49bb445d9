package traffic

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/verify/history"
)

// declare makes a call about an exchange or a queue. It returns what the broker said, and the error with
// which it said so.
func (b *plainConn) declare(d history.Declaration) (history.Answer, error) {
	if d.Of == history.Queue {
		return answerOf(b.declareQueue(d))
	}
	var err error
	switch d.Call {
	case history.Declare:
		err = b.ExchangeDeclare(d.Name, d.Type, true, false, false, false, nil)
	case history.Delete:
		err = b.ExchangeDelete(d.Name, false, false)
	default:
		err = b.ExchangeDeclarePassive(d.Name, amqp.ExchangeDirect, true, false, false, false, nil)
	}
	return answerOf(err)
}

// declareQueue makes a call about a classic queue. It lives on the node that is asked: a node can lag behind
// what the queue's own node knows.
func (b *plainConn) declareQueue(d history.Declaration) (err error) {
	switch d.Call {
	case history.Declare:
		var length int
		if length, err = strconv.Atoi(d.Type); err != nil {
			return err
		}
		arguments := amqp.Table{topology.QueueTypeArgument: topology.ClassicQueue, "x-max-length": length}
		version, _ := b.connection.Properties["version"].(string)
		if series, err := topology.ParseSeries(version); err == nil {
			arguments[Queue{Type: topology.ClassicQueue}.locator(series)] = "client-local"
		}
		_, err = b.QueueDeclare(d.Name, true, false, false, false, arguments)
	case history.Delete:
		_, err = b.QueueDelete(d.Name, false, false, false)
	default:
		_, err = b.QueueDeclarePassive(d.Name, true, false, false, false, nil)
	}
	return err
}

// answerOf is what the broker said with an error, or without one.
func answerOf(err error) (history.Answer, error) {
	var refused *amqp.Error
	switch {
	case err == nil:
		return history.Done, nil
	case !errors.As(err, &refused) || !refused.Server:
		return history.NoAnswer, err
	// The same code says that a queue is there, and can't be reached.
	case refused.Code == amqp.NotFound && strings.HasPrefix(refused.Reason, "NOT_FOUND - no "):
		return history.NotFound, err
	case refused.Code == amqp.PreconditionFailed:
		return history.Differs, err
	}
	return history.NoAnswer, err
}

// declarePolicy makes a call about a policy, to the management API of the path's node. It returns what it
// said, and what Inspect has found. An error means that there was no answer.
func (t *Traffic) declarePolicy(ctx context.Context, path Path, d history.Declaration) (
	answer history.Answer, found string, err error) {
	c := t.config.Cluster
	node, err := c.Node(path.Name)
	if err != nil {
		return history.NoAnswer, "", err
	}
	const maxLength = "max-length"
	resource := "policies/" + url.PathEscape(VHost) + "/" + url.PathEscape(d.Name)
	switch d.Call {
	case history.Declare:
		var length int
		if length, err = strconv.Atoi(d.Type); err != nil {
			return history.NoAnswer, "", err
		}
		err = c.Send(ctx, node, cluster.RequestTimeout, http.MethodPut, resource, map[string]any{
			"pattern": "^$", "apply-to": "queues", "definition": map[string]int{maxLength: length}}) // for no queue
	case history.Delete:
		err = c.Send(ctx, node, cluster.RequestTimeout, http.MethodDelete, resource, nil)
		if rabbitmq.IsNotFound(err) {
			err = nil
		}
	default:
		var policy struct{ Definition map[string]int }
		err = c.Get(ctx, node, resource, &policy)
		if rabbitmq.IsNotFound(err) {
			return history.NotFound, "", nil
		}
		found = strconv.Itoa(policy.Definition[maxLength])
	}
	if err != nil {
		return history.NoAnswer, "", err
	}
	return history.Done, found, nil
}

// deletePolicy deletes a policy, over the first management API that does it. That there is none is no error.
func deletePolicy(ctx context.Context, c *cluster.Cluster, name string) error {
	return c.AskAny(ctx, func(api *rabbithole.Client) error {
		return closeBody(api.DeletePolicy(VHost, name))
	})
}

const (
	// contenders is how many clients declare and delete the same resources.
	contenders = 3
	// mostContests is how many connections over one address get names of their own; later ones declare nothing.
	mostContests = 10
	// declareEvery is the pause between two calls of a client.
	declareEvery = 100 * time.Millisecond
)

// typesOf are what clients ask for. A queue and a policy have a greatest length.
var typesOf = map[history.Resource][]string{
	history.Exchange: {amqp.ExchangeDirect, amqp.ExchangeFanout},
	history.Queue:    {"1", "2"},
	history.Policy:   {"1", "2", "3", "4"},
}

// contest is about an exchange, a queue and a policy that some clients declare and delete. One node must
// answer all of them: what clients of different nodes see may differ for a while.
type contest struct {
	path   Path
	number int
}

// contests are all there can be. Over the path to a node it is always the same one. An address may be that of
// a load balancer, which leads each connection to another node. So each connection begins another contest.
func (t *Traffic) contests() []contest {
	over := 1
	if t.config.Cluster == nil {
		over = mostContests
	}
	var all []contest
	for _, path := range t.config.Paths {
		for n := 0; n < over && path.hasOneAddress(); n++ {
			all = append(all, contest{path, n})
		}
	}
	return all
}

// name is that of one of the resources, which belong to a queue.
func (c contest) name(queue string, resource history.Resource) string {
	name := fmt.Sprintf("%s-%s-%s", queue, resource, c.path.Name)
	if c.number > 0 {
		name += fmt.Sprintf("-%d", c.number+1)
	}
	return name
}

// hasOneAddress reports whether the path has an address, and no choice of them.
func (p Path) hasOneAddress() bool {
	return len(p.Endpoints) == 1 && !slices.Contains(
		[]string{history.LoadBalancer, history.VirtualAddress, history.AnyNode}, p.Name)
}

// startDeclaring starts clients that declare, look for and delete the same resources. They share a
// connection, and end with the producers.
func (t *Traffic) startDeclaring(producing context.Context, path Path) {
	if !path.hasOneAddress() {
		return
	}
	connections := 0
	t.reconnect(producing, &t.producers, "declaring over "+path.Name, path, func(b *plainConn) error {
		about := contest{path: path}
		if t.config.Cluster == nil {
			about.number = connections
			connections++
		}
		if about.number >= mostContests {
			<-producing.Done()
			return nil
		}
		var clients errgroup.Group
		for n := range contenders {
			name := fmt.Sprintf("declaring over %s, %d", path.Name, n+1)
			clients.Go(func() error { return t.contend(producing, b.connection, name, about) })
		}
		return clients.Wait()
	})
}

// contend makes calls over channels of a connection until that ends.
func (t *Traffic) contend(
	producing context.Context, connection *amqp.Connection, client string, about contest,
) error {
	for {
		channel, err := connection.Channel()
		if err == nil {
			b := &plainConn{Channel: channel, connection: connection}
			err = t.declare(producing, b, client, about)
			_ = b.Close() // it may have ended already
		}
		if producing.Err() != nil || connection.IsClosed() {
			return err
		}
		_ = wait.Sleep(producing, retryInterval) // the end is seen above
	}
}

// declare makes one call after the other until one is not answered.
func (t *Traffic) declare(producing context.Context, b *plainConn, client string, about contest) error {
	resources := []history.Resource{history.Exchange, history.Queue}
	if t.config.Cluster != nil {
		// A node that has just started lets AMQP clients in before it answers requests. Calls that fail meanwhile
		// would tell nothing, and each could have taken effect.
		first := history.Declaration{Name: about.name(t.config.Queue, history.Policy), Call: history.Inspect}
		err := wait.Until(producing, declareEvery, "the management API", func(ctx context.Context) error {
			_, _, err := t.declarePolicy(ctx, about.path, first)
			return err
		})
		if err != nil {
			return err
		}
		resources = append(resources, history.Policy)
	}
	for {
		if err := wait.Sleep(producing, declareEvery); err != nil {
			return err
		}
		d := randomDeclaration(resources[rand.IntN(len(resources))])
		d.Client, d.Name = client, about.name(t.config.Queue, d.Of)
		done := t.recorder.Declare(d)
		if d.Of == history.Policy {
			answer, found, err := t.declarePolicy(producing, about.path, d)
			done(answer, found)
			if err != nil {
				return err
			}
			continue
		}
		answer, err := b.declare(d)
		done(answer, "")
		if answer == history.NoAnswer {
			return err
		}
		if err == nil {
			continue
		}
		// The broker has closed the channel to say so.
		channel, err := b.connection.Channel()
		if err != nil {
			return err
		}
		b.Channel = channel
	}
}

// DeleteDeclared deletes what the clients of a run that was killed have declared, if that run had the same
// queue and paths.
func DeleteDeclared(ctx context.Context, config Config) error {
	return (&Traffic{config: config}).deleteDeclared(ctx)
}

// deleteDeclared deletes what the clients have declared, over the first endpoint, and the first management
// API, that does it.
func (t *Traffic) deleteDeclared(ctx context.Context) error {
	var failures []error
	for _, path := range t.config.Paths {
		b, err := dialPlain(path, path.Endpoints[0], t.config.TLS)
		if err == nil {
			for _, about := range t.contests() {
				_, failure := b.QueueDelete(about.name(t.config.Queue, history.Queue), false, false, false)
				err = errors.Join(err, failure,
					b.ExchangeDelete(about.name(t.config.Queue, history.Exchange), false, false))
			}
			b.close()
		}
		if err == nil {
			failures = nil
			break
		}
		failures = append(failures, err)
	}
	if t.config.Cluster != nil {
		for _, about := range t.contests() {
			failures = append(failures,
				deletePolicy(ctx, t.config.Cluster, about.name(t.config.Queue, history.Policy)))
		}
	}
	if err := errors.Join(failures...); err != nil {
		return fmt.Errorf("delete what clients have declared: %w", err)
	}
	return nil
}

func randomDeclaration(of history.Resource) history.Declaration {
	d := history.Declaration{Of: of, Call: history.Inspect}
	switch rand.IntN(4) {
	case 0:
		d.Call = history.Delete
	case 1, 2:
		d.Call, d.Type = history.Declare, typesOf[of][rand.IntN(len(typesOf[of]))]
	}
	return d
}
