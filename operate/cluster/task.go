package cluster

import (
	"context"
	"fmt"
	"time"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// RecordTask stores in the cluster that a run of a task, which began at a time, has succeeded. An alert fires
// if no other run has succeeded alertAfter later. With 0, no other run is expected.
func (c *Cluster) RecordTask(
	ctx context.Context, task topology.Task, began time.Time, alertAfter time.Duration,
) error {
	return c.updateTask(ctx, task, func(record *rabbitmq.TaskRecord) {
		*record = rabbitmq.TaskRecord{Began: began}
		if alertAfter > 0 {
			record.Due = began.Add(alertAfter)
		}
	})
}

// ExpectTask makes an alert fire unless a task succeeds in time. An earlier deadline is kept.
func (c *Cluster) ExpectTask(ctx context.Context, task topology.Task, due time.Time) error {
	return c.updateTask(ctx, task, func(record *rabbitmq.TaskRecord) {
		if record.Due.IsZero() || due.Before(record.Due) {
			record.Due = due
		}
	})
}

// StopExpectingTask ends the alert for a task that is no longer meant to run.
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
		return fmt.Errorf("record the task %s in the cluster: %w", task, err)
	}
	return nil
}
