package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/term"

	"warren/operate/cluster"
	"warren/operate/stack"
	"warren/topology"
)

// yesFlag answers the question before a deployment that restarts nodes or can't be taken back.
const yesFlag = "--yes"

// protected reports whether the stack's file protects it. Only one that says so does not.
func (s *Stack) protected(flags []string) bool {
	settings, err := settingsOf(s.root, s.name, flags...)
	protect, unreadable := strconv.ParseBool(settings["warren:protect"])
	return err != nil || unreadable != nil || protect
}

// unprotect refuses to destroy a protected stack that has volumes. Of any other, it takes Pulumi's protection
// off, which the last deployment may have put on.
func (s *Stack) unprotect(ctx context.Context, state stateFile, flags []string) (stateFile, error) {
	resources, err := state.Deployment.list(stateResources)
	if err != nil {
		return state, err
	}
	isVolume := func(r stateResource) bool { return r.text("type") == volumeType }
	if s.protected(flags) && slices.ContainsFunc(resources, isVolume) {
		return state, fmt.Errorf("stack %s is protected, and nothing was deleted. To delete it with %s, write "+
			"`warren:protect: false` into Pulumi.%[1]s.yaml, and run the same command again", s.name, s.atStake(ctx))
	}
	i := slices.IndexFunc(resources, func(r stateResource) bool { return r["protect"] == true })
	if i < 0 {
		return state, nil
	}
	if _, said, _, err := s.scratch.PulumiCommand().Run(ctx, s.copies, nil, nil, nil, nil,
		"state", "unprotect", "--yes", "--stack", s.name, resources[i].text("urn")); err != nil {
		return state, fmt.Errorf("take the protection off stack %s: %w: %s", s.name, err, said)
	}
	return s.export(ctx)
}

// atStake says how many messages the stack has.
func (s *Stack) atStake(ctx context.Context) string {
	if outputs, err := stack.Outputs(ctx, s.root, s.name); err == nil {
		if c, err := cluster.Open(outputs); err == nil {
			defer c.Close()
			return c.AtStake(ctx)
		}
	}
	return "all its messages"
}

// preview is what `pulumi preview --json` prints, as far as it is read here.
type preview struct {
	Steps []struct {
		Op       string `json:"op"`
		OldState struct {
			Type   string `json:"type"`
			Inputs struct {
				Name   string
				Labels json.RawMessage
			} `json:"inputs"`
		} `json:"oldState"`
	} `json:"steps"`
	Diagnostics []struct{ Message string } `json:"diagnostics"`
}

// preview previews a deployment with flags of `pulumi up`. It fails if the stack can't be deployed.
func (s *Stack) preview(ctx context.Context, flags []string) (preview, error) {
	var p preview
	output, said, _, err := s.project.PulumiCommand().Run(ctx, s.root, nil, nil, nil, nil, slices.Concat(
		[]string{"preview", "--json", "--color", "never", "--stack", s.name, "--config-file", s.file()}, flags)...)
	if unreadable := json.Unmarshal([]byte(output), &p); err == nil {
		return p, unreadable
	}
	return p, fmt.Errorf("stack %s can't be deployed, and nothing was changed:\n%s%s", s.name, p.said(), said)
}

// said are the warnings and errors of the program.
func (p preview) said() (text string) {
	for _, d := range p.Diagnostics {
		text += strings.TrimSpace(d.Message) + "\n"
	}
	return text
}

// disruptions are the steps that take a node or a load balancer from its clients, or delete a node's data.
func (p preview) disruptions() []string {
	var steps []string
	for _, step := range p.Steps {
		old := step.OldState
		type label struct{ Label, Value string }
		var labels []label
		_ = json.Unmarshal(old.Inputs.Labels, &labels) // what has none has no role
		serves := slices.Contains(labels, label{topology.LabelRole, topology.RoleNode}) ||
			slices.Contains(labels, label{topology.LabelRole, topology.RoleLoadBalancer})
		if serves && (step.Op == "replace" || step.Op == "delete") {
			kind := map[string]string{containerType: "container", volumeType: "volume"}[old.Type]
			steps = append(steps, fmt.Sprintf("%s the %s %s", step.Op, kind, old.Inputs.Name))
		}
	}
	return steps
}

// mustAsk reports whether somebody has to agree to a deployment of a protected stack. Where nobody can be
// asked, it refuses that deployment.
func (s *Stack) mustAsk(ctx context.Context, flags []string) (bool, error) {
	p, err := s.preview(ctx, flags)
	steps := p.disruptions()
	if err != nil || len(steps) == 0 {
		return false, err
	}
	what := fmt.Sprintf("stack %s is protected (warren:protect), and this deployment would\n  %s\n", s.name,
		strings.Join(steps, "\n  "))
	if !term.IsTerminal(int(os.Stdin.Fd())) || !term.IsTerminal(int(os.Stdout.Fd())) {
		return false, fmt.Errorf("%s%sNothing was changed. Run this in a terminal, or agree by `make up STACK=%s "+
			"YES=1` or %s", what, p.said(), s.name, yesFlag)
	}
	fmt.Fprint(s.err, "The ", what)
	return true, nil
}
