package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"warren/internal/atomicfile"
	"warren/topology"
)

// readRecord decodes one of the agent's JSON files on the node's volume. If the file does not exist, it
// returns the zero value.
func readRecord[T any](path string) (T, error) {
	var record, zero T
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return zero, nil
	}
	if err != nil {
		return zero, err
	}
	if err := json.Unmarshal(text, &record); err != nil {
		return zero, fmt.Errorf("reading %s: %w", path, err)
	}
	return record, nil
}

// writeRecord replaces one of the agent's JSON files, and syncs it to the disk.
func writeRecord(path string, record any) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, text, 0o600)
}

// loadRecords reads the records that decide whether RabbitMQ may boot on the node's data. Without them, a
// node that was replaced or has lost files would pass for a healthy one.
func (a *Agent) loadRecords() error {
	_, originErr := readRecord[topology.Origin](a.data.identityFile())
	if err := errors.Join(originErr, a.roster.load()); err != nil {
		return fmt.Errorf("%w. The agent cannot tell whether this node's data is safe to use. Replace the "+
			"node's data, or, if this node has the only copy, delete that file", err)
	}
	return nil
}
