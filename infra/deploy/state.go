package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource"

	"warren/infra/preflight"
	"warren/topology"
)

// These are the Pulumi resource types that this package looks for in a state.
const (
	stackType = "pulumi:pulumi:Stack"
	// A stash is a resource that only stores a value in the state, such as the stack's owner or secrets.
	stashType     = "pulumi:index:Stash"
	providerType  = "pulumi:providers:docker"
	containerType = "docker:index/container:Container"
	networkType   = "docker:index/network:Network"
	volumeType    = "docker:index/volume:Volume"
	// builtinProviderType is the type of the stashes' provider, which is part of Pulumi.
	builtinProviderType = "pulumi:providers:pulumi"
)

// object is a JSON object. A state is edited in this generic form, so that fields written by a newer Pulumi
// are preserved. The accessors return zero values for missing fields.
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

// deleteFunc deletes the matching elements from a list field. It does nothing if the field is not a list.
func (o object) deleteFunc(field string, del func(any) bool) {
	if list, ok := o[field].([]any); ok {
		o[field] = slices.DeleteFunc(list, del)
	}
}

func (o object) urn() resource.URN { return resource.URN(o.text("urn")) }

// isStash reports whether a resource is the stash with the given name.
func (o object) isStash(name string) bool {
	return o.text("type") == stashType && strings.HasSuffix(o.text("urn"), "::"+name)
}

// isIdentity reports whether a resource stores the stack's owner, secrets or CA, which cannot be recreated.
func (o object) isIdentity() bool {
	return o.isStash(topology.OwnerResource) || o.isStash(topology.SecretsResource) ||
		o.isStash(topology.AuthorityResource)
}

// host returns the name of the host that a resource is on, or "" if it is not on a named host. Each host
// has its own Docker provider resource, whose URN ends in the host's name. The name is therefore taken from
// the URN of the resource's provider or, for such a provider itself, from its own URN.
func (o object) host() string {
	provider := o.text("provider")
	if i := strings.LastIndex(provider, "::"); i >= 0 {
		provider = provider[:i] // Remove the provider's ID.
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

// pendingOperations is the field of a deployment that lists the operations that were started but not
// finished.
const pendingOperations = "pending_operations"

func parseState(text []byte) (st state, err error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber() // This keeps numbers from being rounded.
	err = decoder.Decode(&st)
	return st, err
}

func (st state) clone() state {
	text, _ := json.Marshal(st) // This cannot fail, because the state was parsed from JSON.
	clone, _ := parseState(text)
	return clone
}

func (st state) deployment() object  { return object(st).object("deployment") }
func (st state) resources() []object { return st.deployment().list("resources") }
func (st state) pending() []object   { return st.deployment().list(pendingOperations) }

func (st state) setResources(resources []object) {
	list := make([]any, len(resources))
	for i, r := range resources {
		list[i] = map[string]any(r)
	}
	st.deployment()["resources"] = list
}

func (st state) ofType(resourceType string) []object {
	return slices.DeleteFunc(st.resources(), func(r object) bool { return r.text("type") != resourceType })
}

// outputs returns both copies of the cluster's outputs: those of the stack and those of its component.
func (st state) outputs() (all []object) {
	for _, r := range append(st.ofType(stackType), st.ofType(topology.ClusterType)...) {
		if outputs := r.object("outputs"); outputs["nodes"] != nil {
			all = append(all, outputs)
		}
	}
	return all
}

// lastDeployment describes the last deployment. The Pulumi program can see only the stack outputs. This
// method also reads the resources in the state, so it finds the owner and the hosts even if the deployment
// did not finish.
func (st state) lastDeployment() (last preflight.LastDeployment) {
	for _, outputs := range st.outputs() {
		last = preflight.ParseLastDeployment(outputs)
	}
	for _, stash := range st.ofType(stashType) {
		if stash.isStash(topology.OwnerResource) {
			last.Owner = stash.object("outputs").text("output")
		}
	}
	for _, provider := range st.ofType(providerType) {
		name := provider.host()
		if name != "" && !slices.ContainsFunc(last.Hosts, func(h topology.Host) bool { return h.Name == name }) {
			last.Hosts = append(last.Hosts, preflight.HostOfProvider(name, provider.object("inputs")))
		}
	}
	return last
}

// hasCluster reports whether the stack has been deployed, and has not been destroyed since. A refresh against
// the wrong engine removes the volumes from the state, but not the protect resource, which every deployed
// stack has and which a destroy deletes before them.
func (st state) hasCluster() bool {
	isProtect := func(r object) bool { return r.isStash(topology.ProtectResource) }
	return st.hasVolumes() || slices.ContainsFunc(st.resources(), isProtect)
}

// hasVolumes reports whether the stack has volumes. It ignores volumes whose deletion is pending, because a
// killed run may have deleted them without recording that.
func (st state) hasVolumes() bool {
	return slices.ContainsFunc(st.ofType(volumeType), func(volume object) bool {
		return !slices.ContainsFunc(st.pending(), func(p object) bool {
			return p.text("type") == "deleting" && p.object("resource").text("urn") == volume.text("urn")
		})
	})
}

// exportState reads the stack's state. A caller that acts on the pending operations must make sure that the
// stack is not locked, because the pending operations of an active run disappear when that run finishes.
func (s *Stack) exportState(ctx context.Context) (st state, err error) {
	text, err := s.pulumi(ctx, s.workDir, nil, "stack", "export", "--stack", s.reference)
	if err == nil {
		st, err = parseState(text)
	}
	if err != nil {
		return nil, fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	return st, nil
}

// manifestField is the field of a state's "deployment" object that contains the time of the state's last
// change.
const manifestField = "manifest"

// importState replaces the stack's state with a modified copy. It fails if the state has changed since the
// copy was exported, because the import would discard the resources that another run has recorded. Pulumi
// checks the integrity of the new state, and drops its pending operations.
func (s *Stack) importState(ctx context.Context, st state) error {
	current, err := s.exportState(ctx)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(current.deployment()[manifestField], st.deployment()[manifestField]) {
		return fmt.Errorf("another run has changed stack %s: wait until it ends, then run the same command again",
			s.name)
	}
	text, err := json.Marshal(st)
	if err != nil {
		return err
	}
	_, err = s.pulumi(ctx, s.workDir, bytes.NewReader(text), "stack", "import", "--stack", s.reference)
	if err != nil {
		return err
	}
	current, err = s.exportState(ctx)
	if err != nil {
		return err
	}
	// Give st the new manifest, so that the caller can modify st and import it again without failing the check
	// above.
	st.deployment()[manifestField] = current.deployment()[manifestField]
	return nil
}
