package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"warren/infra/preflight"
	"warren/topology"
)

// Types of resources.
const (
	stackType     = "pulumi:pulumi:Stack"
	stashType     = "pulumi:index:Stash"
	providerType  = "pulumi:providers:docker"
	containerType = "docker:index/container:Container"
	networkType   = "docker:index/network:Network"
	volumeType    = "docker:index/volume:Volume"
)

// object is an object of JSON. A state is edited in this form, so that fields which a newer Pulumi has
// written stay as they are. What is missing reads as empty.
type object map[string]any

func (o object) text(field string) string {
	text, _ := o[field].(string)
	return text
}

func (o object) object(field string) object {
	inner, _ := o[field].(map[string]any)
	return inner
}

func (o object) list(field string) (objects []object) {
	list, _ := o[field].([]any)
	for _, element := range list {
		inner, _ := element.(map[string]any)
		objects = append(objects, inner)
	}
	return objects
}

// deleteFunc deletes elements of a list, if there is one.
func (o object) deleteFunc(field string, del func(any) bool) {
	if list, ok := o[field].([]any); ok {
		o[field] = slices.DeleteFunc(list, del)
	}
}

// host returns the name of the host that a resource is on; empty if it is on none. A host's provider counts
// as being there.
func (o object) host() string {
	provider := o.text("provider")
	if i := strings.LastIndex(provider, "::"); i >= 0 {
		provider = provider[:i] // behind it is the provider's ID
	}
	for _, urn := range []string{o.text("urn"), provider} {
		if _, name, found := strings.Cut(urn, providerType+"::"+topology.EngineResource("")); found {
			return name
		}
	}
	return ""
}

// state is a stack's state as Pulumi exports it, with its secrets encrypted.
type state object

// pendingOperations is the field of a deployment with the operations that were begun and not ended.
const pendingOperations = "pending_operations"

func parseState(text []byte) (st state, err error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber() // so that numbers are written as they were
	err = decoder.Decode(&st)
	return st, err
}

func (st state) clone() state {
	text, _ := json.Marshal(st) // it was JSON
	clone, _ := parseState(text)
	return clone
}

func (st state) deployment() object  { return object(st).object("deployment") }
func (st state) resources() []object { return st.deployment().list("resources") }
func (st state) pending() []object   { return st.deployment().list(pendingOperations) }

func (st state) ofType(resourceType string) []object {
	return slices.DeleteFunc(st.resources(), func(r object) bool { return r.text("type") != resourceType })
}

// outputs returns the cluster's outputs: those of the stack, and the same of its component.
func (st state) outputs() (all []object) {
	for _, r := range append(st.ofType(stackType), st.ofType(topology.ClusterType)...) {
		if outputs := r.object("outputs"); outputs["nodes"] != nil {
			all = append(all, outputs)
		}
	}
	return all
}

// last returns what the state says of the last deployment. It knows more than the outputs, from which the
// program learns that: the owner and the hosts of a deployment that did not end.
func (st state) last() (last preflight.LastDeployment) {
	for _, outputs := range st.outputs() {
		last = preflight.ParseLastDeployment(outputs)
	}
	for _, stash := range st.ofType(stashType) {
		if strings.HasSuffix(stash.text("urn"), "::"+topology.OwnerResource) {
			last.Owner = stash.object("outputs").text("output")
		}
	}
	for _, provider := range st.ofType(providerType) {
		name, inputs := provider.host(), provider.object("inputs")
		if name != "" && !slices.ContainsFunc(last.Hosts, func(h topology.Host) bool { return h.Name == name }) {
			last.Hosts = append(last.Hosts,
				topology.Host{Name: name, Engine: inputs.text("host"), CertPath: inputs.text("certPath")})
		}
	}
	return last
}

// hasVolumes reports whether the stack has volumes. A killed run may have deleted one, and not have written
// that down.
func (st state) hasVolumes() bool {
	return slices.ContainsFunc(st.ofType(volumeType), func(volume object) bool {
		return !slices.ContainsFunc(st.pending(), func(p object) bool {
			return p.text("type") == "deleting" && p.object("resource").text("urn") == volume.text("urn")
		})
	})
}

// export reads the stack's state. The stack must be unlocked: a run that ends meanwhile leaves nothing of
// what it had begun.
func (s *Stack) export(ctx context.Context) (st state, err error) {
	text, err := s.pulumi(ctx, s.copies, nil, "stack", "export", "--stack", s.name)
	if err == nil {
		st, err = parseState(text)
	}
	if err != nil {
		return nil, fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	return st, nil
}

// manifest is the field of a deployment with the time of its last change.
const manifest = "manifest"

// replace puts a state in the place of the one that it was made from, and fails if that has changed since:
// another run would lose what it has created. Pulumi checks that the new one is whole, and drops its pending
// operations.
func (s *Stack) replace(ctx context.Context, st state) error {
	now, err := s.export(ctx)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(now.deployment()[manifest], st.deployment()[manifest]) {
		return fmt.Errorf("another run has changed stack %s: wait until it ends, then run the same command again",
			s.name)
	}
	text, err := json.Marshal(st)
	if err != nil {
		return err
	}
	_, err = s.pulumi(ctx, s.copies, bytes.NewReader(text), "stack", "import", "--stack", s.name)
	if err != nil {
		return err
	}
	now, err = s.export(ctx)
	st.deployment()[manifest] = now.deployment()[manifest]
	return err
}
