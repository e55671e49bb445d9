package deploy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"warren/infra/pulumistate"
	"warren/topology"
	"warren/topology/stackconfig"
)

// RestoreRecordFile returns the path of the file that exists while a restore of the stack is unfinished.
func (s *Stack) RestoreRecordFile() string { return filepath.Join(s.workDir, "restore.json") }

// CheckRestored returns an error while a restore of the stack is unfinished.
func (s *Stack) CheckRestored() error {
	_, err := os.Stat(s.RestoreRecordFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("checking for an unfinished restore of stack %s: %w", s.name, err)
	}
	return fmt.Errorf("a restore of stack %s is not finished: run `warren restore` again with the same "+
		"archive. To abandon the restore, remove %s", s.name, s.RestoreRecordFile())
}

// KeepRelease makes a stack whose settings name no series use the image of a release, such as "4.3.6". A
// restore needs this because it starts with a state that records no deployment.
func (s *Stack) KeepRelease(release string) {
	if !topology.LeavesSeriesOpen(s.settings.Get("image")) || s.settings.IsImageEncrypted {
		return
	}
	const key = stackconfig.Namespace + "image"
	image := s.settings.Images(release)[0]
	s.settings.Values[key] = image
	s.opts.Config = append(slices.Clip(s.opts.Config), key+"="+image)
}

// UpRestored deploys the cluster on the volumes that a restore has filled, without asking for confirmation.
func (s *Stack) UpRestored(ctx context.Context) error {
	s.opts.Yes = true
	s.restoring = true
	return s.up(ctx)
}

// UpdateOutputs runs a deployment if it would change nothing but the state, which brings the outputs from an
// archive up to date. Otherwise the error says what the deployment would change, or why it would be refused.
func (s *Stack) UpdateOutputs(ctx context.Context) error {
	s.restoring = true
	p, err := s.runPreview(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		return outdatedOutputsError("a preview with the project's files failed: " + err.Error())
	}
	if changes := p.clusterChanges(); len(changes) > 0 {
		list := strings.Join(changes, "\n  ")
		return outdatedOutputsError("the project's files do not match the cluster: `warren up` would\n  " +
			list + "\n" + p.programOutput())
	}
	return s.deploy(ctx, nil)
}

func outdatedOutputsError(reason string) error {
	return fmt.Errorf("the state is restored and the cluster was not changed, but %s\n\n"+
		"If settings, passwords or definitions have changed since the "+
		"backup, do not run `warren up` yet, because it would undo those changes. Enter them again, and repeat "+
		"this command. Until then, the stack outputs may be out of date", strings.TrimSpace(reason))
}

// clusterChanges describes the previewed steps that would change the cluster, as opposed to only its state.
func (p *previewResult) clusterChanges() (changes []string) {
	for _, step := range p.steps {
		op, urn := step.Text("op"), step.URN()
		if op == "same" {
			continue
		}
		if kind, isDockerObject := pulumistate.DockerKinds[string(urn.Type())]; isDockerObject {
			changes = append(changes, fmt.Sprintf("%s the %s %s", op, kind, urn.Name()))
		}
		// The value of this stash starts with the number of definitions that have to be changed.
		r := step.Object("new")
		if r.IsStash(topology.ApplicationResource) && !strings.HasPrefix(r.Object("inputs").Text("input"), "0 ") {
			changes = append(changes, "change users, queues or other definitions")
		}
	}
	return changes
}
