package messages

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"warren/internal/engine"
	"warren/internal/english"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// Broker is a cluster or a single node whose queues a [Transfer] can use. It connects on first use, and
// reconnects after an error. It is not safe for concurrent use.
type Broker struct {
	// cluster is nil for a single node.
	cluster *cluster.Cluster
	// nodes are the cluster's nodes, in the order in which the next connection tries them. The node of the
	// current connection is therefore the last one.
	nodes []topology.NodeOutput
	// connect opens a new session, which is a connection to Warren's Erlang module warren_transfer on one
	// node.
	connect func(context.Context) (*session, error)
	// session is the current connection, or nil if there is none.
	session *session
}

// OnCluster returns a broker for a running stack. It uses one node at a time, and switches to the next node
// after an error.
func OnCluster(c *cluster.Cluster) *Broker {
	b := &Broker{cluster: c, nodes: c.Nodes()}
	b.connect = func(ctx context.Context) (*session, error) {
		if err := c.Outputs().SelfTest.Check(topology.FeatureMessages); err != nil {
			return nil, wait.Abort(err)
		}
		return cluster.FirstAnswer(ctx, b.nodes, func(node topology.NodeOutput) (*session, error) {
			// Rotate the list, so that the next connection starts with the node after this one.
			b.nodes = slices.Concat(b.nodes[1:], b.nodes[:1])
			evaluate := c.RabbitMQ().Evaluator(node.NodeName)
			return openSession(ctx, c.DockerOn(node.Host), node.Container, evaluate)
		})
	}
	return b
}

// switchTo makes the next request use the given node, if that is one of the cluster's nodes. The current
// connection must not hold any messages.
func (b *Broker) switchTo(nodeName string) error {
	i := slices.IndexFunc(b.nodes, func(node topology.NodeOutput) bool { return node.NodeName == nodeName })
	if i < 0 || i == len(b.nodes)-1 && b.session != nil {
		return nil
	}
	b.nodes = slices.Concat(b.nodes[i:], b.nodes[:i])
	return b.Close()
}

// InContainer returns a broker for the single node in a container, such as a temporary node that runs on
// data from a backup.
func InContainer(docker *engine.Client, id string) *Broker {
	return &Broker{connect: func(ctx context.Context) (*session, error) {
		return openSession(ctx, docker, id, docker.Evaluator(id))
	}}
}

// Close closes the connection, if there is one. The broker can be used again afterwards.
func (b *Broker) Close() error {
	if b.session == nil {
		return nil
	}
	conn := b.session.conn
	b.session = nil
	return conn.Close()
}

// call sends a request to the warren_transfer module, connecting first if necessary. op names the
// operation, fields contains its arguments, and blobs are binary attachments such as messages. call decodes
// the reply into response, and returns the reply's attachments. On error it closes the connection, which
// makes the node requeue the messages that this session has not acknowledged.
func (b *Broker) call(
	ctx context.Context, op string, fields request, blobs [][]byte, response any,
) ([][]byte, error) {
	if b.session == nil {
		s, err := b.connect(ctx)
		if err != nil {
			return nil, err
		}
		b.session = s
	}
	received, err := b.session.call(ctx, op, fields, blobs, response)
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return received, nil
}

// ErrNoQueue indicates that a queue does not exist.
var ErrNoQueue = errors.New("does not exist")

// Describe returns the current message counts and effective settings of a queue. The error matches
// [ErrNoQueue] if the queue does not exist. A queue that is not running also results in an error, so it is
// never mistaken for an empty queue.
func (b *Broker) Describe(ctx context.Context, name rabbitmq.QueueName) (Queue, error) {
	var response struct {
		Queue       *queueFields
		Unavailable bool
	}
	if _, err := b.call(ctx, "describe", request{"queue": name}, nil, &response); err != nil {
		return Queue{}, fmt.Errorf("querying %s: %w", describeName(name), err)
	}
	if response.Unavailable {
		return Queue{}, fmt.Errorf("%s is not running, or has no leader", describeName(name))
	}
	if response.Queue == nil {
		return Queue{}, fmt.Errorf("%s %w", describeName(name), ErrNoQueue)
	}
	return response.Queue.toQueue(name), nil
}

// AwaitNewQueue waits until a queue that may have just been declared can be trusted with messages. That takes
// [NewQueueDelay], unless all nodes run replica_guard.erl, which saves a replica before it confirms anything.
func (b *Broker) AwaitNewQueue(ctx context.Context, q Queue) error {
	var response struct{ Guarded bool }
	if _, err := b.call(ctx, "guarded", nil, nil, &response); err != nil {
		return err
	}
	if response.Guarded && q.Type == topology.QuorumQueue {
		return nil
	}
	return wait.Sleep(ctx, NewQueueDelay)
}

// ErrAlarm indicates that a memory or disk alarm is in effect.
var ErrAlarm = errors.New("RabbitMQ accepts no messages during a resource alarm")

// CheckResources returns an error if the broker has a resource alarm, or if storing the given number of
// additional bytes on every node would cause a disk alarm.
func (b *Broker) CheckResources(ctx context.Context, bytes int64) error {
	if err := b.checkAlarms(ctx); err != nil {
		return err
	}
	var response struct{ Disks []disk }
	if _, err := b.call(ctx, "disks", nil, nil, &response); err != nil {
		return err
	}
	var problems []error
	for _, d := range response.Disks {
		problems = append(problems, d.checkCapacity(bytes*int64(b.nodesSharingDisk(d.Node))))
	}
	return errors.Join(problems...)
}

// checkAlarms returns an error if there is a memory or disk alarm.
func (b *Broker) checkAlarms(ctx context.Context) error {
	var response struct {
		Alarms []struct{ Resource, Node string }
	}
	if _, err := b.call(ctx, "alarms", nil, nil, &response); err != nil {
		return err
	}
	if len(response.Alarms) == 0 {
		return nil
	}
	alarm := response.Alarms[0]
	return fmt.Errorf("%w, and %s has a %s alarm. Run `warren doctor` to see how to clear it", ErrAlarm,
		topology.HostOfNode(alarm.Node), alarm.Resource)
}

// errLowMemory indicates that a node is close to a memory alarm, which would block all publishers.
var errLowMemory = errors.New("is close to its memory high watermark")

// maxMemoryUse is the fraction of its high watermark above which a node counts as close to a memory alarm.
const maxMemoryUse = 0.9

// checkMemory returns an error if any node is close to a memory alarm.
func (b *Broker) checkMemory(ctx context.Context) error {
	var response struct {
		Nodes []struct {
			Node string
			// Use is the node's memory as a fraction of its high watermark.
			Use float64
		}
	}
	if _, err := b.call(ctx, "memory", nil, nil, &response); err != nil {
		return err
	}
	for _, node := range response.Nodes {
		if node.Use > maxMemoryUse {
			return fmt.Errorf("%s %w. Try again later, or raise warren:memoryLimit",
				topology.HostOfNode(node.Node), errLowMemory)
		}
	}
	return nil
}

// nodesSharingDisk returns the number of nodes on the given node's host, including the node itself. Each of
// them may store its own replica of a message.
func (b *Broker) nodesSharingDisk(nodeName string) int {
	if b.cluster == nil {
		return 1
	}
	node, err := b.cluster.Node(nodeName)
	if err != nil {
		return 1 // It is not one of the stack's nodes.
	}
	count := 0
	for _, other := range b.cluster.Nodes() {
		if other.Host == node.Host {
			count++
		}
	}
	return count
}

// disk describes the disk of a node. Free is the free space in bytes, and Limit is the free space below
// which the node raises an alarm. Either is nil if the node cannot determine it.
type disk struct {
	Node        string
	Free, Limit *int64
}

func (d disk) checkCapacity(bytes int64) error {
	name := topology.HostOfNode(d.Node)
	if d.Free == nil || d.Limit == nil {
		return fmt.Errorf("%s cannot determine how much disk space is free. Run `warren doctor`", name)
	}
	if available := *d.Free - *d.Limit; available < bytes {
		return fmt.Errorf("the messages need %s on the disk of %s, which has %s left before its disk alarm. "+
			"Free some space first", english.Bytes(bytes), name,
			english.Bytes(max(available, 0)))
	}
	return nil
}
