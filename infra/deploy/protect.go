package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"warren/topology"
)

// ProtectedError is returned by an attempt to destroy a protected stack.
type ProtectedError struct {
	// Stack is the name of the stack.
	Stack string
	// AtStake describes what would be lost. A caller that can count the messages may replace it with a more
	// precise description.
	AtStake string
}

func (e *ProtectedError) Error() string {
	return fmt.Sprintf("stack %s is protected, and nothing was deleted. To delete it with %s, write "+
		"`warren:protect: false` into Pulumi.%[1]s.yaml, and run the same command again", e.Stack, e.AtStake)
}

// unprotect returns a [ProtectedError] if warren:protect is set and the stack is deployed. Otherwise it
// clears Pulumi's own protect flag, which the last deployment may have set on a resource, and returns the
// resulting Pulumi state.
func (s *Stack) unprotect(ctx context.Context, st state) (state, error) {
	if s.settings.protected() && (len(st.ofType(volumeType)) > 0 || st.lastDeployment().Deployed) {
		return nil, &ProtectedError{s.name, "all its messages"}
	}
	resources := st.resources()
	i := slices.IndexFunc(resources, func(r object) bool { return r["protect"] == true })
	if i < 0 {
		return st, nil
	}
	urn := resources[i].text("urn")
	_, err := s.pulumi(ctx, s.workDir, nil, "state", "unprotect", "--yes", "--stack", s.reference, urn)
	if err != nil {
		return nil, fmt.Errorf("removing the protection from stack %s: %w", s.name, err)
	}
	return s.exportState(ctx)
}

// previewResult is the output of `pulumi preview --json`.
type previewResult object

// previewSilently previews the deployment without printing anything. It fails if the stack cannot be
// deployed.
func (s *Stack) previewSilently(ctx context.Context) (p previewResult, err error) {
	args := append([]string{"preview", "--json", "--color", "never"}, s.operationFlags()...)
	output, err := s.pulumi(ctx, s.root, nil, args...)
	parseErr := json.Unmarshal(output, &p) // A failed preview also prints JSON, with the diagnostics.
	if err != nil {
		reason := cmp.Or(strings.TrimSpace(p.diagnostics()), err.Error())
		return p, fmt.Errorf("stack %s cannot be deployed, and nothing was changed:\n%s", s.name, reason)
	}
	return p, parseErr
}

// diagnostics returns the warnings and errors of the Pulumi program.
func (p previewResult) diagnostics() (text string) {
	for _, d := range object(p).list("diagnostics") {
		text += strings.TrimSpace(d.text("message")) + "\n"
	}
	return text
}

// disruptions describes the previewed steps that replace or delete a container or volume of a node or a
// load balancer. Such a step disconnects clients or deletes a node's data.
func (p previewResult) disruptions() (steps []string) {
	kinds := map[string]string{containerType: "container", volumeType: "volume"}
	for _, step := range object(p).list("steps") {
		op := step.text("op")
		old := step.object("oldState")
		servesClients := slices.ContainsFunc(old.object("inputs").list("labels"), func(label object) bool {
			role := label.text("value")
			return label.text("label") == topology.LabelRole &&
				(role == topology.RoleNode || role == topology.RoleLoadBalancer)
		})
		if servesClients && (op == "replace" || op == "delete") {
			name := old.object("inputs").text("name")
			steps = append(steps, fmt.Sprintf("%s the %s %s", op, kinds[old.text("type")], name))
		}
	}
	return steps
}

// refuseDisruptions returns an error if the deployment would disrupt the stack. It is used when the
// operator cannot be asked for confirmation.
func (s *Stack) refuseDisruptions(ctx context.Context) error {
	p, err := s.previewSilently(ctx)
	if err != nil {
		return err
	}
	steps := p.disruptions()
	if len(steps) == 0 {
		return nil
	}
	return fmt.Errorf("stack %s is protected (warren:protect), and this deployment would\n  %s\n%sNothing was "+
		"changed. Run this in a terminal, or confirm with `warren up --stack %[1]s --yes`", s.reference,
		strings.Join(steps, "\n  "), p.diagnostics())
}
