package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

// concurrency is how many requests are made of a node at a time when there are many to make. More gain
// nothing on two cores, where 1,000 take two seconds.
const concurrency = 4

// Queues lists all queues in one answer. Pages would be read at different times: when a queue is deleted in
// between, another one moves to a page that was read already, and is missed. One answer also costs RabbitMQ
// less.
func (c *Client) Queues(ctx context.Context, node string) ([]Queue, error) {
	var queues []Queue
	err := c.doWithin(ctx, listTimeout, http.MethodGet, node, "/api/queues?disable_stats=true", nil, &queues)
	return queues, err
}

// Queue returns one queue.
func (c *Client) Queue(ctx context.Context, node string, queue QueueName) (Queue, error) {
	if queue.HasNoPath() {
		all, err := c.Queues(ctx, node)
		if i := slices.IndexFunc(all, func(q Queue) bool { return q.FullName() == queue }); i >= 0 {
			return all[i], err
		}
		return Queue{}, cmp.Or[error](err,
			&StatusError{Node: node, Request: "GET /api/queues", Status: http.StatusNotFound})
	}
	var info Queue
	err := c.get(ctx, node, "/api/queues/"+segment(queue.VHost)+"/"+segment(queue.Name)+
		"?disable_stats=true", &info)
	return info, err
}

// QuorumStatus returns the members of a quorum queue, from 3.13 on.
func (c *Client) QuorumStatus(ctx context.Context, node string, queue QueueName) ([]Replica, error) {
	var members []Replica
	err := c.get(ctx, node, quorumPath(queue)+"/status", &members)
	return members, err
}

// QuorumStatuses returns the members of many quorum queues. A queue that could not be asked about is missing
// in the result. If the node fails to answer about one, it will fail for others too, so no more are asked
// about.
func (c *Client) QuorumStatuses(
	ctx context.Context, node string, queues []QueueName,
) (map[QueueName][]Replica, error) {
	statuses := make(map[QueueName][]Replica, len(queues))
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for _, queue := range queues {
		group.Go(func() error {
			if ctx.Err() != nil {
				return nil // another has failed
			}
			members, err := c.QuorumStatus(ctx, node, queue)
			if err != nil {
				return failure(err)
			}
			mu.Lock()
			defer mu.Unlock()
			statuses[queue] = members
			return nil
		})
	}
	err := group.Wait()
	return statuses, err
}

// failure is an error that says that a node failed to answer; nil of other errors.
func failure(err error) error {
	var status *StatusError
	if errors.As(err, &status) && status.Status != http.StatusInternalServerError {
		return nil
	}
	return err
}

// AddReplica adds a member to a quorum queue, from 3.13 on. It begins as one that may not vote until it has
// caught up.
func (c *Client) AddReplica(ctx context.Context, node string, queue QueueName, member string) error {
	return c.do(ctx, http.MethodPost, node, quorumPath(queue)+"/replicas/add",
		map[string]string{"node": member}, nil)
}

// RemoveReplica removes a member of a quorum queue, from 3.13 on.
func (c *Client) RemoveReplica(ctx context.Context, node string, queue QueueName, member string) error {
	return c.do(ctx, http.MethodDelete, node, quorumPath(queue)+"/replicas/delete",
		map[string]string{"node": member}, nil)
}

func quorumPath(queue QueueName) string {
	return "/api/queues/quorum/" + segment(queue.VHost) + "/" + segment(queue.Name)
}
