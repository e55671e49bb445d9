package pulumistate

import (
	"slices"
	"strings"

	"warren/topology"
)

// IdentityResources returns the resources that store a stack's owner, secrets and CA, together with their
// parents and their provider. They look as they would after an interrupted first deployment.
func (st State) IdentityResources() (kept []Object) {
	for _, r := range st.builtinResources() {
		switch resourceType := r.Text("type"); {
		case resourceType == StackType || resourceType == topology.ClusterType:
			delete(r, "outputs")
		case resourceType != builtinProviderType && !r.isIdentity():
			continue
		}
		kept = append(kept, r)
	}
	return kept
}

// builtinResources returns copies of the resources of a saved state that need no plugin, without their
// dependencies.
func (st State) builtinResources() (kept []Object) {
	for _, r := range st.Clone().Resources() {
		// The archive is not trusted, and Pulumi downloads and runs plugins according to a provider's URN and
		// inputs. Therefore skip any resource whose URN does not match its type, and drop the provider's inputs
		// below.
		if !r.URN().IsValid() || string(r.URN().Type()) != r.Text("type") || r["delete"] == true {
			continue
		}
		switch r.Text("type") {
		case builtinProviderType:
			delete(r, "inputs")
			delete(r, "outputs")
		case StashType:
		case StackType, topology.ClusterType, topology.NodeComponentType, topology.LoadBalancerType,
			topology.MonitoringType:
			delete(r, "provider")
			delete(r, "custom")
		default:
			continue
		}
		delete(r, "dependencies")
		delete(r, "propertyDependencies")
		kept = append(kept, r)
	}
	return kept
}

// Relocate makes the outputs of a saved state refer to the engines on which the objects were found. Hosts may
// have been replaced since the backup, and an archive must not choose the options with which Warren runs ssh.
func (st State) Relocate(hosts []topology.Host, objects []DockerObject) {
	for _, outputs := range st.Outputs() {
		delete(outputs, "hosts")
		delete(outputs, "engine")
		if len(hosts) > 0 {
			outputs["hosts"] = hosts
		} else if address := objects[0].Host.Engine; address != "" {
			outputs["engine"] = address
		}
		for _, node := range outputs.List("nodes") {
			for _, o := range objects {
				if o.Name == node.Text("container") {
					node["host"] = o.Host.Name
				}
			}
		}
	}
}

// StoredValues returns the resources of a saved state that exist only in a state: the components with their
// outputs, and the stashes. It omits the stash that pins an image if none of the objects runs that image,
// because the next deployment would otherwise undo an upgrade.
func (st State) StoredValues(objects []DockerObject) []Object {
	return slices.DeleteFunc(st.builtinResources(), func(r Object) bool {
		value := r.Object("outputs").Text("output")
		runsImage := func(o DockerObject) bool { return o.properties["image"] == value }
		return strings.HasPrefix(value, "sha256:") && !slices.ContainsFunc(objects, runsImage)
	})
}
