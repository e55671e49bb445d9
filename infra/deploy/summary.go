package deploy

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"warren/definitions"
	"warren/infra/pulumistate"
	"warren/internal/terminal"
	"warren/topology"
)

// Summary is what a deployment would change for the cluster's users.
type Summary struct {
	Stack              string           `json:"stack"`
	HasChanges         bool             `json:"hasChanges"`
	DisconnectsClients bool             `json:"disconnectsClients"`
	Settings           []SettingChange  `json:"settings"`
	Resources          []ResourceChange `json:"resources"`
	// Definitions contains changes such as "+ queue orders in vhost /".
	Definitions []string `json:"definitions"`
	Warnings    []string `json:"warnings"`
}

// Print prints the summary for a person.
func (s Summary) Print(out io.Writer) error {
	text := s.sections()
	switch {
	case !s.HasChanges:
		text += "Nothing would change.\n"
	case !s.DisconnectsClients:
		text += "No running node or load balancer would restart.\n"
	}
	_, err := io.WriteString(out, text)
	return err
}

// sections lists the changed settings, and then their effects, starting with what clients notice.
func (s Summary) sections() string {
	var text strings.Builder
	section := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(&text, "%s\n  %s\n\n", title, strings.ReplaceAll(strings.Join(lines, "\n"), "\n", "\n  "))
		}
	}
	var settings, disruptive, others []string
	for _, change := range s.Settings {
		settings = append(settings, change.String())
	}
	for _, change := range s.Resources {
		if change.DisconnectsClients {
			disruptive = append(disruptive, change.String())
		} else {
			others = append(others, change.String())
		}
	}
	section("Settings:", settings)
	section("The clients of these containers will have to reconnect:", disruptive)
	section("Definitions:", definitions.Abridge(s.Definitions))
	section("Containers, volumes and networks:", others)
	section("Warnings:", s.Warnings)
	return terminal.EscapeLines(text.String())
}

// hasChanges reports whether Pulumi's counts of steps, by operation, include a change.
func hasChanges(counts pulumistate.Object) bool {
	for operation := range counts {
		if operation != "same" && operation != "read" {
			return true
		}
	}
	return false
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

// resourceChangeOf returns the change that a step of Pulumi makes, given its operation and the resource's old
// and new state. It returns false unless the step changes a container, a volume or a network.
func resourceChangeOf(operation string, oldState, newState pulumistate.Object) (ResourceChange, bool) {
	resource := oldState
	if operation == "create" {
		resource = newState
	}
	inputs := resource.Object("inputs")
	change := ResourceChange{
		Action: operation, Type: pulumistate.DockerKinds[resource.Text("type")], Name: inputs.Text("name"),
	}
	for _, label := range inputs.List("labels") {
		if label.Text("label") == topology.LabelRole {
			change.Role = label.Text("value")
		}
	}
	change.DisconnectsClients = change.Type == "container" && change.isDisruptive()
	return change,
		change.Type != "" && slices.Contains([]string{"create", "update", "replace", "delete"}, operation)
}

// String describes the change in an operator's terms.
func (c ResourceChange) String() string {
	verb, rest := c.words()
	return verb + " " + rest
}

// announcement returns the sentences that say that the change begins.
func (c ResourceChange) announcement() string {
	verb, rest := c.words()
	text := strings.ToUpper(verb[:1]) + strings.TrimSuffix(verb[1:], "e") + "ing " + rest + "."
	if c.DisconnectsClients {
		text += " Its clients will have to reconnect."
	}
	return text
}

// words returns the verb that describes the change, and the words that follow it.
func (c ResourceChange) words() (verb, rest string) {
	switch {
	case c.Type == "container" && c.Role == topology.RoleLoadBalancerConfig && c.Action == "replace":
		return "reload", "the load balancer's configuration (" + c.Name + "), which closes no connection"
	case c.Type == "container" && c.Action == "replace":
		return "restart", c.Name
	default:
		return c.Action, "the " + c.Type + " " + c.Name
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
// It does so before it declares any container, volume or network.
func (s *Stack) changesFile() string { return filepath.Join(s.workDir, "changes.json") }

// removeChangesFile removes the file that an earlier run has left.
func (s *Stack) removeChangesFile() error {
	if err := os.Remove(s.changesFile()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s *Stack) readChangesFile() (changes []string, err error) {
	text, err := os.ReadFile(s.changesFile())
	if err == nil {
		err = json.Unmarshal(text, &changes)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the changes to the definitions: %w", err)
	}
	return changes, nil
}
