// Package pulumitest replaces Pulumi's engine in tests. It records the resources that a program declares.
package pulumitest

import (
	"errors"
	"strings"
	"sync"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/test/enginetest"
	"warren/topology"
)

// These are the type tokens of the resources that Warren declares. A Stash is a built-in Pulumi resource
// that keeps a value in the state.
const (
	Container = "docker:index/container:Container"
	Image     = "docker:index/remoteImage:RemoteImage"
	Network   = "docker:index/network:Network"
	Volume    = "docker:index/volume:Volume"
	Stash     = "pulumi:index:Stash"
)

// Resource is a resource that a program declared.
type Resource struct {
	Type, Name string
	Inputs     resource.PropertyMap
	// Parent is the name of the resource's parent.
	Parent string
	// DependsOn lists the names of the resources that this resource depends on, through a property or an
	// option.
	DependsOn []string
	// PropertyDependencies is the part of DependsOn that comes from properties. Replacing one of these
	// dependencies may cause this resource to be replaced too.
	PropertyDependencies []string
	// Provider is the name of the resource's explicit provider, if it has one.
	Provider string
	// IgnoreChanges lists the properties whose changes are ignored.
	IgnoreChanges []string
	// BeforeCreate and OnError list the names of the resource's hooks.
	BeforeCreate, OnError []string
	// CreatesFirst is true if the program forbids Pulumi to delete the resource before it creates a replacement.
	CreatesFirst bool
}

// Recorder is a mock Pulumi engine. It creates every resource immediately, and records it.
type Recorder struct {
	// Resources lists the resources that the program declared.
	Resources []Resource
	// Outputs simulates the outputs that the last deployment left in Pulumi's state. A test sets it, and Call
	// returns it to the program as the outputs of the cluster component.
	Outputs map[string]any
	// Stashes simulates Stash resources that are already in Pulumi's state. It maps the name of each to its
	// stored value, which takes precedence over the input that the program passes.
	Stashes map[string]any

	mu sync.Mutex
}

// WithRecorder returns an option that runs a program in the stack enginetest.Stack, with the recorder in
// place of Pulumi's engine.
func WithRecorder(r *Recorder) pulumi.RunOption {
	return pulumi.WithMocks("warren", enginetest.Stack, r)
}

// NewResource records a resource. It implements [pulumi.MockResourceMonitor].
func (r *Recorder) NewResource(args pulumi.MockResourceArgs) (string, resource.PropertyMap, error) {
	res := Resource{Type: args.TypeToken, Name: args.Name, Inputs: args.Inputs}
	if rpc := args.RegisterRPC; rpc != nil {
		res.Parent = nameOf(rpc.GetParent())
		res.IgnoreChanges = rpc.GetIgnoreChanges()
		res.BeforeCreate = rpc.GetHooks().GetBeforeCreate()
		res.OnError = rpc.GetHooks().GetOnError()
		res.CreatesFirst = rpc.GetDeleteBeforeReplaceDefined() && !rpc.GetDeleteBeforeReplace()
		if reference := rpc.GetProvider(); reference != "" {
			// A provider reference consists of the provider's URN and its ID.
			res.Provider = nameOf(reference[:strings.LastIndex(reference, "::")])
		}
		for _, urn := range rpc.GetDependencies() {
			res.DependsOn = append(res.DependsOn, nameOf(urn))
		}
		for _, property := range rpc.GetPropertyDependencies() {
			for _, urn := range property.GetUrns() {
				res.PropertyDependencies = append(res.PropertyDependencies, nameOf(urn))
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, other := range r.Resources {
		if other.Type == res.Type && other.Name == res.Name {
			return "", nil, errors.New(res.Name + " was declared twice")
		}
	}
	r.Resources = append(r.Resources, res)
	outputs := args.Inputs.Copy()
	if res.Type == Stash {
		outputs["output"] = args.Inputs["input"]
		if kept, exists := r.Stashes[args.Name]; exists {
			outputs["output"] = resource.NewPropertyValue(kept)
		}
	}
	if res.Type == Image {
		outputs["imageId"] = resource.NewStringProperty("sha256:" + res.Name)
	}
	return args.Name + "-id", outputs, nil
}

// Call implements [pulumi.MockResourceMonitor]. It only supports the function that reads the stack's state.
func (r *Recorder) Call(args pulumi.MockCallArgs) (resource.PropertyMap, error) {
	if args.Token != "pulumi:pulumi:readStackResourceOutputs" {
		return nil, errors.New("unexpected call of " + args.Token)
	}
	cluster := map[string]any{"type": topology.ClusterType, "outputs": r.Outputs}
	// The result maps the URN of each resource to its type and outputs. The key "urn" is a placeholder for the
	// cluster component's URN.
	resources := map[string]any{"urn": cluster}
	for name, value := range r.Stashes {
		resources["urn::"+name] = map[string]any{"type": Stash, "outputs": map[string]any{"output": value}}
	}
	return resource.NewPropertyMapFromMap(map[string]any{"outputs": resources}), nil
}

// OfType returns the resources of a type, keyed by name.
func (r *Recorder) OfType(typ string) map[string]Resource {
	resources := map[string]Resource{}
	for _, res := range r.Resources {
		if res.Type == typ {
			resources[res.Name] = res
		}
	}
	return resources
}

// Labels returns the labels of a container, volume or network.
func (res Resource) Labels() map[string]string {
	labels := map[string]string{}
	for _, label := range Array(res.Inputs["labels"]) {
		labels[label.ObjectValue()["label"].StringValue()] = label.ObjectValue()["value"].StringValue()
	}
	return labels
}

// Permissions maps the path of each file that is uploaded to a container to its permissions.
func (res Resource) Permissions() map[string]string {
	modes := map[string]string{}
	for _, upload := range Array(res.Inputs["uploads"]) {
		modes[upload.ObjectValue()["file"].StringValue()] = upload.ObjectValue()["permissions"].StringValue()
	}
	return modes
}

// Array returns the elements of an array, or nil if the value is not an array.
func Array(v resource.PropertyValue) []resource.PropertyValue {
	if !v.IsArray() {
		return nil
	}
	return v.ArrayValue()
}

// Plain converts a property value to plain Go values, unwrapping any secrets.
func Plain(v resource.PropertyValue) any {
	return v.MapRepl(nil, func(v resource.PropertyValue) (any, bool) {
		if v.IsSecret() {
			return Plain(v.SecretValue().Element), true
		}
		return nil, false
	})
}

// nameOf returns the resource name in a URN.
func nameOf(urn string) string { return urn[strings.LastIndex(urn, "::")+2:] }
