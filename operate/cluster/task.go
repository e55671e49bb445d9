package cluster

import (
	"context"
	"fmt"
	"time"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// RecordTask records in the cluster that a run of a routine task, such as a backup, has succeeded. start is
// the time at which that run began. An alert fires unless another run succeeds within alertAfter of that
// time. If alertAfter is 0, no further run is expected.
func (c *Cluster) RecordTask(
	ctx context.Context, task topology.Task, start time.Time, alertAfter time.Duration,
) error {
	return c.updateTask(ctx, task, func(record *rabbitmq.TaskRecord) {
		*record = rabbitmq.TaskRecord{Began: start}
		if alertAfter > 0 {
			record.Due = start.Add(alertAfter)
		}
	})
}

// ExpectTask makes an alert fire unless the task succeeds by the due time. It keeps an existing earlier
// deadline.
func (c *Cluster) ExpectTask(ctx context.Context, task topology.Task, due time.Time) error {
	return c.updateTask(ctx, task, func(record *rabbitmq.TaskRecord) {
		if record.Due.IsZero() || due.Before(record.Due) {
			record.Due = due
		}
	})
}

// StopExpectingTask removes the deadline of a task, so that its alert no longer fires.
func (c *Cluster) StopExpectingTask(ctx context.Context, task topology.Task) error {
	return c.updateTask(ctx, task, func(record *rabbitmq.TaskRecord) { record.Due = time.Time{} })
}

func (c *Cluster) updateTask(
	ctx context.Context, task topology.Task, update func(*rabbitmq.TaskRecord),
) error {
	_, err := FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (struct{}, error) {
		records, err := c.rabbit.Tasks(ctx, node.NodeName)
		if err != nil {
			return struct{}{}, err
		}
		record := records[task]
		update(&record)
		if record == records[task] {
			return struct{}{}, nil
		}
		return struct{}{}, c.rabbit.SetTask(ctx, node.NodeName, task, record)
	})
	if err != nil {
		return fmt.Errorf("recording the task %s in the cluster: %w", task, err)
	}
	return nil
}
