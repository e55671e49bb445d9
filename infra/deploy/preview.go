package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"warren/infra/pulumistate"
	"warren/topology"
)

// Preview shows Pulumi's account of what Up would change, or why it would be refused. Its only side effect is
// to create the stack, without resources, if it does not exist.
func (s *Stack) Preview(ctx context.Context) error {
	if err := s.preparePreview(ctx); err != nil {
		return err
	}
	return s.runOperation(ctx, "preview")
}

func (s *Stack) preparePreview(ctx context.Context) error {
	if err := s.PrepareFiles(); err != nil {
		return err
	}
	_, err := s.ExportState(ctx)
	if errors.Is(err, ErrNoStack) {
		err = s.create(ctx)
	}
	return err
}

// Summary is what a deployment would change for the cluster's users.
type Summary struct {
	Stack              string           `json:"stack"`
	HasChanges         bool             `json:"hasChanges"`
	DisconnectsClients bool             `json:"disconnectsClients"`
	Resources          []ResourceChange `json:"resources"`
	// Definitions contains changes such as "+ queue orders in vhost /".
	Definitions []string `json:"definitions"`
	Warnings    []string `json:"warnings"`
}

// ResourceChange is a change of a container, a volume or a network.
type ResourceChange struct {
	// Action is "create", "update", "replace" or "delete", and Type is "container", "volume" or "network".
	Action string `json:"action"`
	Type   string `json:"type"`
	Name   string `json:"name"`
	// Role is the value of the label [topology.LabelRole].
	Role               string `json:"role,omitempty"`
	DisconnectsClients bool   `json:"disconnectsClients"`
}

// String describes the change in an operator's terms.
func (c ResourceChange) String() string {
	switch {
	case c.Type == "container" && c.Role == topology.RoleLoadBalancerConfig && c.Action == "replace":
		return "reload the load balancer's configuration (" + c.Name + "), which closes no connection"
	case c.Type == "container" && c.Action == "replace":
		return "restart " + c.Name
	default:
		return fmt.Sprintf("%s the %s %s", c.Action, c.Type, c.Name)
	}
}

// isDisruptive reports whether the change takes away a container or volume of a node or a load balancer.
func (c ResourceChange) isDisruptive() bool {
	return (c.Role == topology.RoleNode || c.Role == topology.RoleLoadBalancer) &&
		(c.Action == "replace" || c.Action == "delete")
}

// isBookkeeping reports whether the change only concerns a container with which a deployment does its work.
func (c ResourceChange) isBookkeeping() bool {
	return c.Role == topology.RoleJoinJob || c.Role == topology.RoleReconcileJob ||
		c.Role == topology.RoleTemplate
}

// changesFile returns the path of the file to which the Pulumi program writes the changes to the definitions.
func (s *Stack) changesFile() string { return filepath.Join(s.workDir, "changes.json") }

// Summarize is like [Stack.Preview], but returns the changes instead of showing Pulumi's output.
func (s *Stack) Summarize(ctx context.Context) (Summary, error) {
	if err := s.preparePreview(ctx); err != nil {
		return Summary{}, err
	}
	if err := os.Remove(s.changesFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Summary{}, err
	}
	s.progress.Printf("Comparing stack %s with its files.", s.name)
	p, err := s.previewSilently(ctx)
	if err != nil {
		return Summary{}, err
	}
	var definitions []string
	text, err := os.ReadFile(s.changesFile())
	if err == nil {
		err = json.Unmarshal(text, &definitions)
	}
	if err != nil {
		return Summary{}, fmt.Errorf("reading the changes to the definitions: %w", err)
	}
	return p.summary(s.name, definitions), nil
}

// previewResult is the output of `pulumi preview --json`.
type previewResult pulumistate.Object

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
	for _, message := range p.messages("info", "info#err", "warning", "error") {
		text += message + "\n"
	}
	return text
}

// messages returns the distinct diagnostics with the given severities. It omits Pulumi's remark on where it
// has found a plugin.
func (p previewResult) messages(severities ...string) (messages []string) {
	for _, d := range pulumistate.Object(p).List("diagnostics") {
		message := strings.TrimSpace(d.Text("message"))
		isWanted := slices.Contains(severities, cmp.Or(d.Text("severity"), "info"))
		if isWanted && !strings.Contains(message, " from $PATH at ") && !slices.Contains(messages, message) {
			messages = append(messages, message)
		}
	}
	return messages
}

// resourceChanges returns the previewed changes of containers, volumes and networks.
func (p previewResult) resourceChanges() (changes []ResourceChange) {
	for _, step := range pulumistate.Object(p).List("steps") {
		action, resource := step.Text("op"), step.Object("oldState")
		if action == "create" {
			resource = step.Object("newState")
		}
		inputs := resource.Object("inputs")
		change := ResourceChange{Action: action, Type: pulumistate.DockerKinds[resource.Text("type")],
			Name: inputs.Text("name")}
		for _, label := range inputs.List("labels") {
			if label.Text("label") == topology.LabelRole {
				change.Role = label.Text("value")
			}
		}
		change.DisconnectsClients = change.Type == "container" && change.isDisruptive()
		if change.Type != "" && slices.Contains([]string{"create", "update", "replace", "delete"}, action) {
			changes = append(changes, change)
		}
	}
	return changes
}

func (p previewResult) summary(stack string, definitions []string) Summary {
	// The lists are not nil, so that they are encoded as [] if they are empty.
	summary := Summary{
		Stack: stack, Resources: []ResourceChange{}, Definitions: append([]string{}, definitions...),
		Warnings: []string{},
	}
	for operation := range pulumistate.Object(p).Object("changeSummary") {
		summary.HasChanges = summary.HasChanges || operation != "same" && operation != "read"
	}
	for _, change := range slices.DeleteFunc(p.resourceChanges(), ResourceChange.isBookkeeping) {
		summary.Resources = append(summary.Resources, change)
		summary.DisconnectsClients = summary.DisconnectsClients || change.DisconnectsClients
	}
	for _, message := range p.messages("warning") {
		summary.Warnings = append(summary.Warnings, strings.TrimPrefix(message, "warning: "))
	}
	return summary
}
