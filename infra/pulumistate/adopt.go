package pulumistate

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource"
	"github.com/pulumi/pulumi/sdk/v3/go/common/tokens"

	"warren/topology"
)

// A state can lose track of a running cluster: through a refresh against the wrong engine, through `pulumi
// state delete`, or because it comes from an old copy or a backup. The repair is the same in every case. The
// engines know what exists, and the owner label proves which state it belongs to, so Warren adopts those
// objects by writing them into the state.
//
// `pulumi import` cannot do this. The Docker provider does not read a container's environment, labels and
// volumes, so the next deployment would replace every imported container.

// dockerPluginVersion is the version of the Docker provider that the Pulumi program requests.
const dockerPluginVersion = "4.11.2"

// providerOutputs contains the outputs that the provider would add to each type of resource: the version of
// its format, its defaults, and the collections that it computes. Their values are not compared, but the
// provider would replace a resource that lacks them.
var providerOutputs = map[string]map[string]any{
	VolumeType:  {"__meta": `{"schema_version":"1"}`},
	NetworkType: {"__meta": `{"schema_version":"1"}`, "options": map[string]any{}, "ipamConfigs": []any{}},
	ContainerType: {
		"__meta": `{"schema_version":"2"}`, "command": []any{}, "entrypoints": []any{}, "securityOpts": []any{},
		"networkDatas": []any{}, "logs": false, "readOnly": false, "rm": false, "stdinOpen": false, "tty": false,
		"wait": false, "waitTimeout": 60, "memoryReservation": 0, "containerReadRefreshTimeoutMilliseconds": 15000,
	},
}

// Adopt adds resources for the objects to the state, and returns how many it has added.
func (st State) Adopt(objects []DockerObject) (adopted int, err error) {
	roots := st.OfType(StackType)
	if len(roots) == 0 {
		return 0, nil
	}
	stack := roots[0].URN().Stack().String()
	hostOf := map[resource.URN]string{}
	for _, o := range objects {
		place, isResource := placeOf(stack, o)
		if !isResource {
			continue
		}
		cluster := st.Ensure(child(roots[0], topology.ClusterType, stack))
		parent := cluster
		if place.componentType != "" {
			parent = st.Ensure(child(cluster, place.componentType, place.component))
		}
		r := child(parent, o.ResourceType, place.name)
		if other, isDuplicate := hostOf[r.URN()]; isDuplicate {
			return 0, fmt.Errorf("the state of stack %s cannot be repaired, because %s exists on both host %s and "+
				"host %s: remove the copy that the cluster does not use", stack, o.Name, other, o.Host.Name)
		}
		entry := st.Ensure(r)
		if entry["id"] != nil && entry.Host() != o.Host.Name {
			continue // The resource has moved to another host, and has left this object behind.
		}

		// An existing entry describes an earlier container with the same name, which no longer exists.
		provider := st.ensureProvider(cluster, o.Host)
		outputs := maps.Clone(o.properties)
		outputs["id"] = o.ID
		maps.Copy(outputs, providerOutputs[o.ResourceType])
		delete(entry, "pendingReplacement")
		maps.Copy(entry, Object{
			"custom": true, "id": o.ID, "inputs": o.properties, "outputs": outputs,
			"provider": provider.Text("urn") + "::" + provider.Text("id"),
		})
		hostOf[r.URN()] = o.Host.Name
	}
	if len(hostOf) > 0 {
		st.RestoreDependencies()
	}
	return len(hostOf), nil
}

// placement is the position of a Docker object in the tree of resources that package component declares.
type placement struct {
	// name is the name of the resource.
	name string
	// componentType and component are the type and name of its parent. They are empty if that is the cluster.
	componentType, component string
}

// placeOf returns the resource that a Docker object was created for. It returns false for an object that
// Pulumi does not manage, such as a temporary node.
func placeOf(stack string, o DockerObject) (placement, bool) {
	network := (&topology.Cluster{Stack: stack}).NetworkName()
	onHost := func(part string) string { return strings.TrimSuffix(part+"-"+o.Host.Name, "-") }
	if o.ResourceType == NetworkType {
		return placement{name: onHost("network")}, o.Name == network
	}

	name, hasPrefix := strings.CutPrefix(o.Name, network+"-")
	if !hasPrefix {
		return placement{}, false
	}
	balancer := onHost(topology.LoadBalancerHost)
	switch o.labels[topology.LabelRole] {
	case topology.RoleNode, topology.RoleJoinJob:
		node := o.labels[topology.LabelNode]
		if node == "" {
			node = strings.TrimSuffix(name, topology.TLSSuffix)
		}
		// An operator's copy of a volume may have the same labels. If it were adopted, Pulumi would delete it.
		suffixes := []string{"", topology.JoinJobSuffix, topology.VolumeSuffix, topology.TLSSuffix}
		return placement{name, topology.NodeComponentType, node},
			slices.Contains(suffixes, strings.TrimPrefix(name, node))
	case topology.RoleLoadBalancer, topology.RoleLoadBalancerConfig:
		return placement{name, topology.LoadBalancerType, balancer}, true
	case topology.RoleVirtualAddress:
		return placement{balancer + "-" + topology.KeepalivedHost, topology.LoadBalancerType, balancer}, true
	case topology.RolePrometheus, topology.RoleAlertmanager, topology.RoleGrafana:
		return placement{name, topology.MonitoringType, onHost("monitoring")}, true
	case topology.RoleTemplate:
		return placement{name: onHost(name)}, name == topology.TemplateHost
	case topology.RoleReconcileJob:
		return placement{name: name}, true
	}
	return placement{}, false
}

// child returns a resource without properties below parent.
func child(parent Object, resourceType, name string) Object {
	p := parent.URN()
	urn := resource.NewURN(p.Stack(), p.Project(), p.QualifiedType(), tokens.Type(resourceType), name)
	return Object{"urn": string(urn), "type": resourceType, "parent": string(p)}
}

// Ensure returns the state's resource with the same URN as r. If there is none, it adds r. Resources that
// have been replaced and are only waiting for their deletion do not count.
func (st State) Ensure(r Object) Object {
	resources := st.Resources()
	for _, existing := range resources {
		if existing.URN() == r.URN() && existing["delete"] != true {
			return existing
		}
	}
	st.SetResources(append(resources, r))
	return r
}

// ensureProvider returns the Docker provider of a host, and adds it to the state if necessary. A stack
// without hosts uses Pulumi's default provider.
func (st State) ensureProvider(cluster Object, host topology.Host) Object {
	inputs := map[string]any{"version": dockerPluginVersion}
	if host.Engine != "" {
		inputs["host"] = host.Engine
	}
	var provider Object
	if host.Name == "" {
		name := "default_" + strings.ReplaceAll(dockerPluginVersion, ".", "_")
		provider = child(st.OfType(StackType)[0], ProviderType, name)
		delete(provider, "parent")
	} else {
		provider = child(cluster, ProviderType, topology.EngineResource(host.Name))
		// The provider stores settings that are not strings as JSON text.
		inputs["disableDockerDaemonCheck"] = "true"
		if path, isSet := host.ProviderCertPath(); isSet {
			inputs["certPath"] = path
		}
		if len(host.SSHOptions) > 0 {
			options, _ := json.Marshal(host.SSHOptions) // Strings can always be marshaled.
			inputs["sshOpts"] = string(options)
		}
	}
	maps.Copy(provider, Object{"custom": true, "id": rand.Text(), "inputs": inputs, "outputs": inputs})
	return st.Ensure(provider)
}

// RestoreDependencies adds the dependencies that a destroy relies on. It must first delete the protection,
// then the containers, then their volumes and networks, and the stack's identity last. The next deployment
// records the exact dependencies.
func (st State) RestoreDependencies() {
	identity := slices.DeleteFunc(st.Resources(), func(r Object) bool { return !r.isIdentity() })
	storage := slices.Concat(st.OfType(NetworkType), st.OfType(VolumeType))
	containers := st.OfType(ContainerType)
	for _, r := range storage {
		r.dependOn(identity...)
	}
	for _, c := range containers {
		var mounted []any
		for _, r := range storage {
			isMount := func(mount Object) bool { return mount.Text("volumeName") == r.Text("id") }
			switch {
			case r.Host() != c.Host():
			case r.Text("type") == NetworkType:
				c.dependOn(r)
			case slices.ContainsFunc(c.Object("inputs").List("volumes"), isMount):
				c.dependOn(r)
				mounted = append(mounted, r["urn"])
			}
		}
		// This makes Pulumi remove the container before it replaces one of the volumes.
		c["propertyDependencies"] = map[string]any{"volumes": mounted}
	}
	for _, r := range st.OfType(StashType) {
		if r.IsStash(topology.ProtectResource) {
			r.dependOn(slices.Concat(identity, storage, containers)...)
		}
	}
	st.sortResources()
}

// dependOn adds dependencies to a resource.
func (o Object) dependOn(others ...Object) {
	dependencies, _ := o["dependencies"].([]any)
	for _, other := range others {
		if !slices.Contains(dependencies, other["urn"]) {
			dependencies = append(dependencies, other["urn"])
		}
	}
	o["dependencies"] = dependencies
}

// sortResources moves each resource behind its parent, provider and dependencies, as Pulumi requires.
func (st State) sortResources() {
	resources := st.Resources()
	visited := make([]bool, len(resources))
	var sorted []Object
	var visit func(i int)
	visit = func(i int) {
		if visited[i] {
			return
		}
		visited[i] = true
		r := resources[i]
		dependencies, _ := r["dependencies"].([]any)
		for j, other := range resources {
			isProvider := r.Text("provider") == other.Text("urn")+"::"+other.Text("id")
			isDependency := other["delete"] != true && slices.Contains(dependencies, other["urn"])
			if isProvider || isDependency || r.Text("parent") == other.Text("urn") {
				visit(j)
			}
		}
		sorted = append(sorted, r)
	}
	for i := range resources {
		visit(i)
	}
	st.SetResources(sorted)
}
