package rabbitmq

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"warren/topology"
)

// TaskRecord is the cluster's record of a routine task, such as a backup.
type TaskRecord struct {
	// Began is the start time of the last successful run. It is zero if there has been none.
	Began time.Time `json:"began,omitzero"`
	// Due is the deadline for the next successful run. It is zero if no run is expected.
	Due time.Time `json:"due,omitzero"`
}

// Tasks returns the records of the routine tasks. It leaves out records that cannot be read.
func (c *Client) Tasks(ctx context.Context, node string) (map[topology.Task]TaskRecord, error) {
	parameters, err := c.globalParameters(ctx, node)
	if err != nil {
		return nil, err
	}
	records := map[topology.Task]TaskRecord{}
	for name, value := range parameters {
		task, isTask := strings.CutPrefix(name, topology.TaskParameterPrefix)
		if !isTask {
			continue
		}
		var record TaskRecord
		if err := json.Unmarshal(value, &record); err == nil {
			records[topology.Task(task)] = record
		}
	}
	return records, nil
}

// SetTask replaces the record of a routine task.
func (c *Client) SetTask(ctx context.Context, node string, task topology.Task, record TaskRecord) error {
	_, err := c.API(ctx, node).PutGlobalParameter(topology.TaskParameterPrefix+string(task), record)
	return err
}
