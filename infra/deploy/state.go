package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"warren/topology"
)

// A stack's state as Pulumi exports it. Whatever is not named here stays as it is.
type (
	stateFile struct {
		Version    int             `json:"version"`
		Deployment stateDeployment `json:"deployment"`
	}
	// stateDeployment has all fields of a deployment by their names.
	stateDeployment map[string]json.RawMessage
	// stateResource has all fields of a resource by their names.
	stateResource map[string]any
)

// The fields of a deployment that are changed here.
const (
	stateResources = "resources"
	statePending   = "pending_operations"
	// stateManifest has the time of the last change.
	stateManifest = "manifest"
)

// providerType is the type of the Docker provider of a host, stackType that of the stack itself.
const (
	stackType    = "pulumi:pulumi:Stack"
	providerType = "pulumi:providers:docker"
)

// text is a field of a resource that is a text.
func (r stateResource) text(field string) string {
	text, _ := r[field].(string)
	return text
}

// pendingURN is the URN of the resource that a pending operation is about.
func (r stateResource) pendingURN() string {
	resource, _ := r["resource"].(map[string]any)
	return stateResource(resource).text("urn")
}

// hostOf is the name of the host that a resource is on; empty if it is on none. A host's provider counts as
// being there.
func (r stateResource) hostOf() string {
	provider := r.text("provider")
	if i := strings.LastIndex(provider, "::"); i >= 0 {
		provider = provider[:i] // behind it is the provider's ID
	}
	for _, urn := range []string{r.text("urn"), provider} {
		if _, name, found := strings.Cut(urn, providerType+"::"+topology.EngineResource("")); found {
			return name
		}
	}
	return ""
}

// list reads a list of a deployment.
func (d stateDeployment) list(field string) ([]stateResource, error) {
	if len(d[field]) == 0 {
		return nil, nil
	}
	var list []stateResource
	decoder := json.NewDecoder(bytes.NewReader(d[field]))
	decoder.UseNumber() // so that numbers are written as they were
	return list, decoder.Decode(&list)
}

func (d stateDeployment) setList(field string, list []stateResource) error {
	text, err := json.Marshal(list)
	if err == nil {
		d[field] = text
	}
	return err
}

// has tells whether a resource of that URN is among some.
func has(resources []stateResource, urn string) bool {
	return slices.ContainsFunc(resources, func(r stateResource) bool { return r.text("urn") == urn })
}

// hostsIn are the hosts on which a stack may have something: those in its outputs, and those that a
// deployment began to use which did not end.
func hostsIn(resources []stateResource) []topology.Host {
	var hosts []topology.Host
	text, err := json.Marshal(outputsOf(resources)["hosts"])
	if err != nil || json.Unmarshal(text, &hosts) != nil {
		return nil
	}
	for _, r := range resources {
		name := r.hostOf()
		known := func(h topology.Host) bool { return h.Name == name }
		if r.text("type") != providerType || name == "" || slices.ContainsFunc(hosts, known) {
			continue
		}
		inputs, _ := r["inputs"].(map[string]any)
		engine, _ := inputs["host"].(string)
		certificates, _ := inputs["certPath"].(string)
		hosts = append(hosts, topology.Host{Name: name, Engine: engine, CertPath: certificates})
	}
	return hosts
}

// outputsOf are the stack's outputs.
func outputsOf(resources []stateResource) map[string]any {
	for _, r := range resources {
		if r.text("type") == stackType {
			outputs, _ := r["outputs"].(map[string]any)
			return outputs
		}
	}
	return nil
}

// entries are the elements of an output that is a list of objects.
func entries(outputs map[string]any, name string) []map[string]any {
	list, _ := outputs[name].([]any)
	var all []map[string]any
	for _, element := range list {
		if entry, ok := element.(map[string]any); ok {
			all = append(all, entry)
		}
	}
	return all
}

// export reads the stack's state, whose secrets stay encrypted; Workspace.ExportStack would decrypt them. The
// stack must be unlocked: a run that ends meanwhile leaves nothing of what it had begun.
func (s *Stack) export(ctx context.Context) (stateFile, error) {
	var state stateFile
	text, said, _, err := s.scratch.PulumiCommand().Run(ctx, s.copies, nil, nil, nil, nil,
		"stack", "export", "--stack", s.name)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, said)
	} else {
		err = json.Unmarshal([]byte(text), &state)
	}
	if err != nil {
		return stateFile{}, fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	return state, nil
}

// replace puts a state in the place of the one that it was made from, and fails if that has changed since:
// another run would lose what it has created. Pulumi checks that the new one is whole.
func (s *Stack) replace(ctx context.Context, state stateFile) error {
	now, err := s.export(ctx)
	if err != nil {
		return err
	}
	if !bytes.Equal(now.Deployment[stateManifest], state.Deployment[stateManifest]) {
		return fmt.Errorf("another run has changed stack %s: wait until it ends, then run the same command again",
			s.name)
	}
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	_, said, _, err := s.scratch.PulumiCommand().Run(ctx, s.copies, bytes.NewReader(text), nil, nil, nil,
		"stack", "import", "--stack", s.name)
	if err != nil {
		return fmt.Errorf("%w: %s", err, said)
	}
	now, err = s.export(ctx)
	state.Deployment[stateManifest] = now.Deployment[stateManifest]
	return err
}
