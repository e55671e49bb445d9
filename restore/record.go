package restore

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"time"

	"warren/infra/deploy"
	"warren/internal/atomicfile"
	"warren/topology"
)

// restoreRecord is the content of a file in the project that exists until a restore is finished.
type restoreRecord struct {
	Format topology.FormatV1 `json:"format"`
	// Replace lists the nodes whose volumes the restore is deleting.
	Replace []string `json:"replace,omitempty"`
	// Archive is the ID of the archive. Archive, DeployBy and Checkpoint are set once the volumes are filled.
	Archive string `json:"archive,omitempty"`
	// DeployBy is the time after which the volumes are filled again, unless a node has been deployed on them.
	DeployBy time.Time `json:"deployBy"`
	// Checkpoint is the JSON encoding of the checkpoint, from which the restore continues after the deployment.
	Checkpoint json.RawMessage `json:"progress,omitempty"`
}

// canDeploy reports whether the volumes of the nodes were filled from the archive and are still usable.
func (r restoreRecord) canDeploy(archiveID string, nodes []string, volumes []nodeVolume, now time.Time) bool {
	if r.Archive != archiveID {
		return false
	}
	for _, node := range nodes {
		isFilled := func(v nodeVolume) bool { return v.node == node && v.archiveID == archiveID }
		if !slices.ContainsFunc(volumes, isFilled) {
			return false
		}
	}
	deployed := slices.ContainsFunc(volumes, func(v nodeVolume) bool { return v.engineHasNodes })
	return deployed || now.Before(r.DeployBy)
}

// readRestoreRecord returns an error that wraps fs.ErrNotExist if no restore is unfinished.
func readRestoreRecord(s *deploy.Stack) (record restoreRecord, err error) {
	text, err := os.ReadFile(s.RestoreRecordFile())
	if err != nil {
		return record, fmt.Errorf("reading the progress of the restore: %w", err)
	}
	if err := json.Unmarshal(text, &record); err != nil {
		return record, fmt.Errorf("%s, which records an unfinished restore, cannot be read: %w. To abandon that "+
			"restore, remove the file", s.RestoreRecordFile(), err)
	}
	return record, nil
}

func writeRestoreRecord(s *deploy.Stack, record restoreRecord) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return atomicfile.Write(s.RestoreRecordFile(), text, 0o644)
}
