package cluster

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"

	"golang.org/x/sync/errgroup"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// parallelQueues bounds how many queues' replicas are asked for at once. More gain nothing on two cores.
const parallelQueues = 8

// askReplicas asks all replicated queues of a list for their replicas, as one node reaches them. Quorum
// queues are not asked if their groups are known.
func (c *Cluster) askReplicas(
	ctx context.Context, node topology.NodeOutput, queues []Queue, groups groupsByName,
) error {
	api := c.session(node)
	defer api.close()
	var quorum, streams []*Queue
	for i := range queues {
		switch queues[i].Type {
		case Quorum:
			quorum = append(quorum, &queues[i])
		case Stream:
			streams = append(streams, &queues[i])
		}
	}
	if groups != nil {
		groups.judge(quorum)
	} else if err := c.askQuorums(ctx, api, quorum); err != nil {
		return err
	}
	if err := forEach(ctx, streams, api.askStream); err != nil {
		return err
	}
	untold := slices.DeleteFunc(streams, func(queue *Queue) bool { return len(queue.Members) > 0 })
	if len(untold) == 0 {
		return nil
	}
	return c.askStreams(ctx, node, untold)
}

// askQuorums asks quorum queues for their replicas. They are asked one by one, which RabbitMQ 4.0
// does not answer while a node with a replica is down.
func (c *Cluster) askQuorums(ctx context.Context, api *session, queues []*Queue) error {
	err := forEach(ctx, queues, api.askQuorum)
	var status *StatusError
	if errors.As(err, &status) && status.Code == http.StatusInternalServerError {
		return c.askMany(ctx, api.node, queues)
	}
	return err
}

func forEach(ctx context.Context, queues []*Queue, ask func(context.Context, *Queue) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelQueues)
	for _, queue := range queues {
		group.Go(func() error { return ask(ctx, queue) })
	}
	return group.Wait()
}

// askQuorum replaces what a quorum queue's record says of its replicas by what they say themselves. The
// record counts a replica as online when its node runs, and keeps the last leader until there is another
// one.
func (s *session) askQuorum(ctx context.Context, queue *Queue) error {
	replicas, err := s.quorumStatus(ctx, queue)
	if err != nil || replicas == nil {
		return err
	}
	group := rabbitmq.GroupOf(replicas)
	if group.Lags() {
		again, err := s.quorumStatus(ctx, queue)
		if err != nil || again == nil {
			return err
		}
		group = group.Again(again)
	}
	queue.judge(group)
	return nil
}

// quorumStatus returns the replicas of a quorum queue; none if the node does not know the queue any more,
// or not the question (3.10 takes the path for a malformed one).
func (s *session) quorumStatus(ctx context.Context, queue *Queue) ([]rabbitmq.Replica, error) {
	var replicas []rabbitmq.Replica
	path := "queues/quorum/" + url.PathEscape(queue.VHost) + "/" + url.PathEscape(queue.Name) + "/status"
	err := s.get(ctx, path, &replicas)
	var status *StatusError
	if errors.As(err, &status) && status.Code != http.StatusUnauthorized &&
		status.Code < http.StatusInternalServerError {
		return nil, nil
	}
	return replicas, err
}

// askStream fills in the leader and the members of a stream, which lists leave out.
func (s *session) askStream(ctx context.Context, queue *Queue) error {
	if rabbitmq.HasNoPath(queue.VHost) || rabbitmq.HasNoPath(queue.Name) {
		return nil // left to askStreams
	}
	var record listed
	err := s.get(ctx, queuePath(queue.VHost, queue.Name)+queueColumns, &record)
	var status *StatusError
	if errors.As(err, &status) && status.Code == http.StatusNotFound {
		return nil // it has just been deleted
	}
	if err != nil {
		return err
	}
	consumers := queue.Consumers
	*queue = record.queue()
	queue.Consumers = consumers
	if record.Leader == "" { // 3.10 names none, and may name replicas twice, the last time as they were
		queue.Leader, queue.Members, queue.Online = "", nil, nil
	}
	return nil
}

// askStreams asks for the replicas of all streams at once. The management API of 3.10 does not tell who leads
// a stream.
func (c *Cluster) askStreams(ctx context.Context, node topology.NodeOutput, queues []*Queue) error {
	output, err := c.evaluate(ctx, node, rabbitmq.AllStreams)
	if err != nil {
		return err
	}
	streams, err := rabbitmq.ParseStreams(output)
	if err != nil {
		return err
	}
	for _, queue := range queues {
		for _, replica := range streams[rabbitmq.QueueName(queue.ID())] {
			queue.Members = append(queue.Members, replica.Node)
			if !replica.Runs {
				continue
			}
			queue.Online = append(queue.Online, replica.Node)
			if replica.Leads {
				queue.Leader = replica.Node
			}
		}
		slices.Sort(queue.Members)
		slices.Sort(queue.Online)
	}
	return nil
}

// evaluate evaluates an Erlang expression on a node, and returns what it prints as JSON.
func (c *Cluster) evaluate(ctx context.Context, node topology.NodeOutput, expression string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return c.Run(ctx, node.Container, "rabbitmqctl", "eval", "--formatter", "json", expression)
}
