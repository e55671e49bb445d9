package livestack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/auto/optdestroy"
	"github.com/pulumi/pulumi/sdk/v3/go/auto/optup"
)

// OutputsVariable is the environment variable that points tests to the shared stack, which several test
// packages use in turn. It names a file with the output of `pulumi stack output --json --show-secrets`.
const OutputsVariable = "WARREN_TEST_OUTPUTS"

// removeTimeout limits the forced removal of a stack's Docker objects.
const removeTimeout = 2 * time.Minute

// upTimeout limits the deployment of the shared stack, which normally takes one minute and has taken four
// minutes on the slowest machine. The deployment happens before `go test` starts, so the test timeout does
// not cover it.
const upTimeout = 20 * time.Minute

// destroyTimeout limits how long Pulumi may take to destroy the shared stack before it is removed by force.
const destroyTimeout = 5 * time.Minute

// WithSharedStack deploys a stack, and calls use with the path of a file that contains the stack outputs.
// It always removes the stack afterwards.
func WithSharedStack(ctx context.Context, use func(outputsFile string) error) (err error) {
	dir, err := os.MkdirTemp("", "warren-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	d, err := newWarrenDeployment(ctx, dir, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.tearDown(ctx)) }()

	upCtx, cancel := context.WithTimeout(ctx, upTimeout)
	defer cancel()
	result, err := d.Pulumi.Up(upCtx, optup.ProgressStreams(os.Stdout), optup.SuppressOutputs())
	if err != nil {
		return err
	}
	text, err := outputsJSON(result.Outputs)
	if err != nil {
		return err
	}
	outputsFile := filepath.Join(dir, "outputs.json")
	if err := os.WriteFile(outputsFile, text, 0o600); err != nil {
		return err
	}
	return use(outputsFile)
}

// tearDown destroys the stack, and then removes any remaining Docker objects by force.
func (d *Deployment) tearDown(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	destroyCtx, cancel := context.WithTimeout(ctx, destroyTimeout)
	defer cancel()
	if _, err := d.Pulumi.Destroy(destroyCtx, optdestroy.SuppressOutputs()); err != nil {
		fmt.Fprintf(os.Stderr, "cannot destroy stack %s, removing it by force: %v\n", d.Name, err)
	}
	removeCtx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	return d.Docker.RemoveStack(removeCtx, d.Cluster)
}
