package rabbitmq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"warren/topology"
)

// TaskRecord is the cluster's record of a routine task, such as a backup.
type TaskRecord struct {
	Format topology.FormatV1 `json:"format"`
	// Began is the start time of the last successful run. It is zero if there has been none.
	Began time.Time `json:"began,omitzero"`
	// Due is the deadline for the next successful run. It is zero if no run is expected.
	Due time.Time `json:"due,omitzero"`
}

// Tasks returns the records of the routine tasks. If some cannot be read, it returns the others
// together with an error.
func (c *Client) Tasks(ctx context.Context, node string) (map[topology.Task]TaskRecord, error) {
	parameters, err := c.globalParameters(ctx, node)
	if err != nil {
		return nil, err
	}
	records := map[topology.Task]TaskRecord{}
	var errs []error
	for name, value := range parameters {
		task, isTask := strings.CutPrefix(name, topology.TaskParameterPrefix)
		// The names of other records with this prefix, such as receipts, contain another period.
		if !isTask || strings.Contains(task, ".") {
			continue
		}
		var record TaskRecord
		if err := json.Unmarshal(value, &record); err != nil {
			errs = append(errs, fmt.Errorf("the global parameter %s cannot be read: %w. To discard it, run "+
				"`rabbitmqctl clear_global_parameter %[1]s` on a node", name, err))
			continue
		}
		records[topology.Task(task)] = record
	}
	return records, errors.Join(errs...)
}

// SetTask replaces the record of a routine task.
func (c *Client) SetTask(ctx context.Context, node string, task topology.Task, record TaskRecord) error {
	_, err := c.API(ctx, node).PutGlobalParameter(topology.TaskParameterPrefix+string(task), record)
	return err
}
