package pulumistate

import (
	"slices"

	"warren/topology"
)

// ForgetHosts removes the hosts' resources and providers from the state, and returns what it removed. It also
// removes all dependencies on those resources, and removes the hosts from the stack outputs.
func (st State) ForgetHosts(hosts []string) (forgotten []Object) {
	forgottenURNs := map[any]bool{}
	st.Deployment().deleteFunc("resources", func(r any) bool {
		resource, _ := r.(map[string]any)
		onHost := slices.Contains(hosts, Object(resource).Host())
		if onHost {
			forgotten = append(forgotten, resource)
			forgottenURNs[resource["urn"]] = true
		}
		return onHost
	})
	st.Deployment().deleteFunc(PendingOperations, func(p any) bool {
		operation, _ := p.(map[string]any)
		return forgottenURNs[Object(operation).Object("resource").Text("urn")]
	})
	if len(st.Pending()) == 0 {
		delete(st.Deployment(), PendingOperations)
	}

	for _, r := range st.Resources() {
		// A resource that has been replaced on another host is still in the state under the same URN.
		// Dependencies on that URN must be kept.
		delete(forgottenURNs, r.Text("urn"))
	}
	isForgotten := func(urn any) bool { return forgottenURNs[urn] }
	for _, r := range st.Resources() {
		r.deleteFunc("dependencies", isForgotten)
		properties := r.Object("propertyDependencies")
		for name := range properties {
			properties.deleteFunc(name, isForgotten)
		}
	}

	for _, outputs := range st.Outputs() {
		outputs.deleteFunc("hosts", func(h any) bool {
			host, _ := h.(map[string]any)
			return slices.Contains(hosts, Object(host).Text("name"))
		})
		for _, node := range outputs.List("nodes") {
			// After an unfinished move, the outputs still name the node's previous host.
			isVolumeOfNode := func(r Object) bool {
				return r.Object("outputs").Text("name") == node.Text("container")+topology.VolumeSuffix
			}
			if slices.Contains(hosts, node.Text("host")) || slices.ContainsFunc(forgotten, isVolumeOfNode) {
				// The node's data is lost with the host. Delete the record of that host, so that the next deployment
				// does not treat the node as moving away from it.
				delete(node, "host")
			}
		}
	}
	return forgotten
}
