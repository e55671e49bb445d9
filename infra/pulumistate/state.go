// Package pulumistate reads and edits what Pulumi stores about a stack: its exported state, and its locks in
// a file backend. It does not run Pulumi. Package deploy exports and imports the states.
package pulumistate

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource"

	"warren/infra/preflight"
	"warren/topology"
)

// These are the Pulumi resource types that Warren looks for in a state.
const (
	StackType = "pulumi:pulumi:Stack"
	// StashType is the type of a resource that only stores a value in the state, such as the stack's owner or
	// secrets.
	StashType     = "pulumi:index:Stash"
	ProviderType  = "pulumi:providers:docker"
	ContainerType = "docker:index/container:Container"
	NetworkType   = "docker:index/network:Network"
	VolumeType    = "docker:index/volume:Volume"
	// builtinProviderType is the type of the stashes' provider, which is part of Pulumi.
	builtinProviderType = "pulumi:providers:pulumi"
)

// DockerKinds maps the types of Docker resources to Docker's own terms for them.
var DockerKinds = map[string]string{ContainerType: "container", VolumeType: "volume", NetworkType: "network"}

// Object is a JSON object. A state is edited in this generic form, so that fields written by a newer Pulumi
// are preserved. The accessors return zero values for missing fields.
type Object map[string]any

// Text returns a string field.
func (o Object) Text(field string) string {
	text, _ := o[field].(string)
	return text
}

// Object returns an object field.
func (o Object) Object(field string) Object {
	inner, _ := o[field].(map[string]any)
	return inner
}

// List returns a field that is a list of objects.
func (o Object) List(field string) (objects []Object) {
	list, _ := o[field].([]any)
	for _, element := range list {
		inner, _ := element.(map[string]any)
		objects = append(objects, inner)
	}
	return objects
}

// deleteFunc deletes the matching elements from a list field. It does nothing if the field is not a list.
func (o Object) deleteFunc(field string, del func(any) bool) {
	if list, ok := o[field].([]any); ok {
		o[field] = slices.DeleteFunc(list, del)
	}
}

// URN returns the URN of a resource.
func (o Object) URN() resource.URN { return resource.URN(o.Text("urn")) }

// IsStash reports whether a resource is the stash with the given name.
func (o Object) IsStash(name string) bool {
	return o.Text("type") == StashType && strings.HasSuffix(o.Text("urn"), "::"+name)
}

// isIdentity reports whether a resource stores the stack's owner, secrets or CA, which cannot be recreated.
func (o Object) isIdentity() bool {
	return o.IsStash(topology.OwnerResource) || o.IsStash(topology.SecretsResource) ||
		o.IsStash(topology.AuthorityResource)
}

// Host returns the name of the host that a resource is on, or "" if it is not on a named host. Each host
// has its own Docker provider resource, whose URN ends in the host's name. The name is therefore taken from
// the URN of the resource's provider or, for such a provider itself, from its own URN.
func (o Object) Host() string {
	provider := o.Text("provider")
	if i := strings.LastIndex(provider, "::"); i >= 0 {
		provider = provider[:i] // Remove the provider's ID.
	}
	for _, urn := range []string{o.Text("urn"), provider} {
		if _, name, found := strings.Cut(urn, ProviderType+"::"+topology.EngineResource("")); found {
			return name
		}
	}
	return ""
}

// State is a stack's state as Pulumi exports it, with its secrets encrypted.
type State Object

// PendingOperations is the field of a deployment that lists the operations that were started but not
// finished.
const PendingOperations = "pending_operations"

// Parse parses the output of `pulumi stack export`.
func Parse(text []byte) (st State, err error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber() // This keeps numbers from being rounded.
	err = decoder.Decode(&st)
	return st, err
}

// Clone returns a deep copy of the state.
func (st State) Clone() State {
	text, _ := json.Marshal(st) // This cannot fail, because the state was parsed from JSON.
	clone, _ := Parse(text)
	return clone
}

// Deployment returns the object that contains the resources and the pending operations.
func (st State) Deployment() Object { return Object(st).Object("deployment") }

// Resources returns the resources. Changing one of them changes the state.
func (st State) Resources() []Object { return st.Deployment().List("resources") }

// Pending returns the operations that were started but not finished.
func (st State) Pending() []Object { return st.Deployment().List(PendingOperations) }

// SetResources replaces the resources.
func (st State) SetResources(resources []Object) {
	list := make([]any, len(resources))
	for i, r := range resources {
		list[i] = map[string]any(r)
	}
	st.Deployment()["resources"] = list
}

// OfType returns the resources of one type.
func (st State) OfType(resourceType string) []Object {
	return slices.DeleteFunc(st.Resources(), func(r Object) bool { return r.Text("type") != resourceType })
}

// Outputs returns both copies of the cluster's outputs: those of the stack and those of its component.
func (st State) Outputs() (all []Object) {
	for _, r := range append(st.OfType(StackType), st.OfType(topology.ClusterType)...) {
		if outputs := r.Object("outputs"); outputs["nodes"] != nil {
			all = append(all, outputs)
		}
	}
	return all
}

// LastDeployment describes the last deployment. The Pulumi program can see only the stack outputs. This
// method also reads the resources in the state, so it finds the owner and the hosts even if the deployment
// did not finish.
func (st State) LastDeployment() (last preflight.LastDeployment) {
	for _, outputs := range st.Outputs() {
		last = preflight.ParseLastDeployment(outputs)
	}
	for _, stash := range st.OfType(StashType) {
		if stash.IsStash(topology.OwnerResource) {
			last.Owner = stash.Object("outputs").Text("output")
		}
	}
	for _, provider := range st.OfType(ProviderType) {
		name := provider.Host()
		if name != "" && !slices.ContainsFunc(last.Hosts, func(h topology.Host) bool { return h.Name == name }) {
			last.Hosts = append(last.Hosts, preflight.HostOfProvider(name, provider.Object("inputs")))
		}
	}
	return last
}

// HasCluster reports whether the stack has been deployed, and has not been destroyed since. A refresh against
// the wrong engine removes the volumes from the state, but not the protect resource, which every deployed
// stack has and which a destroy deletes before them.
func (st State) HasCluster() bool {
	isProtect := func(r Object) bool { return r.IsStash(topology.ProtectResource) }
	return st.hasVolumes() || slices.ContainsFunc(st.Resources(), isProtect)
}

// hasVolumes reports whether the stack has volumes. It ignores volumes whose deletion is pending, because a
// killed run may have deleted them without recording that.
func (st State) hasVolumes() bool {
	return slices.ContainsFunc(st.OfType(VolumeType), func(volume Object) bool {
		return !slices.ContainsFunc(st.Pending(), func(p Object) bool {
			return p.Text("type") == "deleting" && p.Object("resource").Text("urn") == volume.Text("urn")
		})
	})
}

// ManifestField is the field of a state's "deployment" object that contains the time of the state's last
// change.
const ManifestField = "manifest"

// DefinitionsFiles returns the paths of the definitions files that the stack was last deployed with.
func (st State) DefinitionsFiles() []string {
	var names []string
	for _, outputs := range st.Outputs() {
		application, _ := outputs["application"].([]any)
		for _, name := range application {
			names = append(names, filepath.ToSlash(filepath.Clean(fmt.Sprint(name))))
		}
	}
	return names
}

// PendingCreates returns the names of the resources of a type whose creation was started but not finished.
func (st State) PendingCreates(resourceType string) (names []string) {
	for _, operation := range st.Pending() {
		resource := operation.Object("resource")
		name := resource.Object("inputs").Text("name")
		if operation.Text("type") == "creating" && resource.Text("type") == resourceType && name != "" {
			names = append(names, name)
		}
	}
	return names
}

// IsOrphan reports whether a Docker object is missing from this Pulumi state and does not belong to another
// state either.
func (st State) IsOrphan(id string, labels map[string]string) bool {
	known := slices.ContainsFunc(st.Resources(), func(r Object) bool { return r.Text("id") == id })
	return !known && !preflight.IsForeign(labels, st.LastDeployment().Owner)
}
