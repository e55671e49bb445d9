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

// ProtectedError is the refusal to destroy a protected stack.
type ProtectedError struct {
	Stack string
	// AtStake says what would be lost. A caller that can count the messages may say it better.
	AtStake string
}

func (e *ProtectedError) Error() string {
	return fmt.Sprintf("stack %s is protected, and nothing was deleted. To delete it with %s, write "+
		"`warren:protect: false` into Pulumi.%[1]s.yaml, and run the same command again", e.Stack, e.AtStake)
}

// unprotect refuses to destroy a protected stack that has volumes. Of any other, it takes Pulumi's protection
// off, which the last deployment may have put on, and returns the new state.
func (s *Stack) unprotect(ctx context.Context, st state) (state, error) {
	if s.settings.protected() && len(st.ofType(volumeType)) > 0 {
		return nil, &ProtectedError{s.name, "all its messages"}
	}
	resources := st.resources()
	i := slices.IndexFunc(resources, func(r object) bool { return r["protect"] == true })
	if i < 0 {
		return st, nil
	}
	urn := resources[i].text("urn")
	_, err := s.pulumi(ctx, s.copies, nil, "state", "unprotect", "--yes", "--stack", s.name, urn)
	if err != nil {
		return nil, fmt.Errorf("take the protection off stack %s: %w", s.name, err)
	}
	return s.export(ctx)
}

// plan is what `pulumi preview --json` prints.
type plan object

// plan previews the deployment without showing it. It fails if the stack can't be deployed.
func (s *Stack) plan(ctx context.Context) (p plan, err error) {
	args := append([]string{"preview", "--json", "--color", "never"}, s.flags()...)
	output, err := s.pulumi(ctx, s.root, nil, args...)
	if unreadable := json.Unmarshal(output, &p); err == nil {
		return p, unreadable
	}
	return p, fmt.Errorf("stack %s can't be deployed, and nothing was changed:\n%s", s.name,
		cmp.Or(strings.TrimSpace(p.diagnostics()), err.Error()))
}

// diagnostics returns the warnings and errors of the program.
func (p plan) diagnostics() (text string) {
	for _, d := range object(p).list("diagnostics") {
		text += strings.TrimSpace(d.text("message")) + "\n"
	}
	return text
}

// disruptions returns the steps that take a node or a load balancer from its clients, or delete a node's
// data.
func (p plan) disruptions() (steps []string) {
	kinds := map[string]string{containerType: "container", volumeType: "volume"}
	for _, step := range object(p).list("steps") {
		op, old := step.text("op"), step.object("oldState")
		serves := slices.ContainsFunc(old.object("inputs").list("labels"), func(label object) bool {
			role := label.text("value")
			return label.text("label") == topology.LabelRole &&
				(role == topology.RoleNode || role == topology.RoleLoadBalancer)
		})
		if serves && (op == "replace" || op == "delete") {
			name := old.object("inputs").text("name")
			steps = append(steps, fmt.Sprintf("%s the %s %s", op, kinds[old.text("type")], name))
		}
	}
	return steps
}

// refuseDisruptions returns an error if the deployment disrupts the stack, to which nobody has agreed.
func (s *Stack) refuseDisruptions(ctx context.Context) error {
	p, err := s.plan(ctx)
	steps := p.disruptions()
	if err != nil || len(steps) == 0 {
		return err
	}
	return fmt.Errorf("stack %s is protected (warren:protect), and this deployment would\n  %s\n%sNothing was "+
		"changed. Run this in a terminal, or agree by `warren up --stack %[1]s --yes`", s.name,
		strings.Join(steps, "\n  "), p.diagnostics())
}
