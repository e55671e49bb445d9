package livestack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/auto/optup"

	"warren/topology"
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

// SharedStack is a stack that several tests use, one after the other.
type SharedStack struct {
	// OutputsFile is the value for [OutputsVariable].
	OutputsFile string

	deployment *Deployment
}

// DeploySharedStack deploys a stack, which the caller must remove. If it fails, it leaves nothing behind.
func DeploySharedStack(ctx context.Context) (*SharedStack, error) {
	dir, err := os.MkdirTemp("", "warren-")
	if err != nil {
		return nil, err
	}
	d, err := newWarrenDeployment(ctx, dir, nil)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	s := &SharedStack{OutputsFile: filepath.Join(dir, "outputs.json"), deployment: d}
	if err := s.up(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("deploying the shared stack: %w", err), s.Remove(ctx))
	}
	return s, nil
}

// up deploys the stack and writes its outputs to s.OutputsFile.
func (s *SharedStack) up(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, upTimeout)
	defer cancel()
	result, err := s.deployment.Pulumi.Up(ctx, optup.SuppressProgress(), optup.SuppressOutputs())
	if err != nil {
		return err
	}
	text, err := outputsJSON(result.Outputs)
	if err != nil {
		return err
	}
	return os.WriteFile(s.OutputsFile, text, 0o600)
}

// Remove removes the stack and its directory, even if ctx has been canceled.
func (s *SharedStack) Remove(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	removeErr := s.deployment.Docker.RemoveStack(ctx, s.deployment.Cluster)
	if ports, ok := s.deployment.config["warren:ports"].(topology.PortsConfig); ok && removeErr == nil {
		releasePorts(ports)
	}
	return errors.Join(removeErr, os.RemoveAll(s.deployment.dir))
}
