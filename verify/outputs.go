package verify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/pulumi/pulumi/sdk/v3/go/auto"

	"warren/operate/cluster"
	"warren/topology"
)

// StackOutputs asks Pulumi for the outputs of a deployed stack. dir is the directory of the Pulumi project.
// It uses the same Pulumi, backend and passphrase as `make up` and `warren up`.
func StackOutputs(ctx context.Context, dir, stack string) (topology.Outputs, error) {
	return cluster.StackOutputs(ctx, dir, stack, "")
}

// DecodeOutputs reads what `pulumi stack output --json --show-secrets` prints.
func DecodeOutputs(r io.Reader) (topology.Outputs, error) {
	outputs, err := cluster.DecodeOutputs(r)
	if errors.Is(err, cluster.ErrOnlyURLs) {
		return outputs, nil // These are enough for RunExternal, and Run reports what they lack.
	}
	return outputs, err
}

// AutomationOutputs converts the stack outputs that Pulumi's Automation API returns. A Pulumi program of your
// own must export every element of the cluster's Outputs under its name.
func AutomationOutputs(outputs auto.OutputMap) (topology.Outputs, error) {
	values := map[string]any{}
	for name, output := range outputs {
		values[name] = output.Value
	}
	text, err := json.Marshal(values)
	if err != nil {
		return topology.Outputs{}, fmt.Errorf("encoding the stack outputs: %w", err)
	}
	return DecodeOutputs(bytes.NewReader(text))
}
