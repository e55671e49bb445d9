package pulumistate

import (
	"context"
	"slices"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// RemoveObjects removes the state's containers, volumes and networks from a host, including those that it has
// lost track of. Containers are killed, because their data goes too. The state itself is not changed.
func (st State) RemoveObjects(ctx context.Context, stack string, host topology.Host) error {
	ids, err := st.objectIDs(ctx, stack, host)
	if err != nil {
		return err
	}
	docker, err := engine.Connect(host)
	if err != nil {
		return err
	}
	defer docker.Close()
	for _, step := range []struct {
		resourceType string
		remove       func(ctx context.Context, id string) error
	}{{ContainerType, docker.Remove}, {VolumeType, docker.RemoveVolume}, {NetworkType, docker.RemoveNetwork}} {
		err := parallel.All(ids[step.resourceType], func(id string) error { return step.remove(ctx, id) })
		if err != nil {
			return err
		}
	}
	return nil
}

// objectIDs returns the IDs of the state's objects on a host, by resource type.
func (st State) objectIDs(
	ctx context.Context, stack string, host topology.Host,
) (map[string][]string, error) {
	untracked, err := st.FindUntrackedOn(ctx, stack, host, st.LastDeployment().Owner)
	if err != nil {
		return nil, err
	}
	ids := map[string][]string{}
	add := func(resourceType, id string) {
		if id != "" && !slices.Contains(ids[resourceType], id) {
			ids[resourceType] = append(ids[resourceType], id)
		}
	}
	for _, o := range untracked {
		if _, isResource := placeOf(stack, o); isResource {
			add(o.ResourceType, o.ID)
		}
	}
	for _, r := range st.Resources() {
		if r.Host() == host.Name {
			add(r.Text("type"), r.Text("id"))
		}
	}
	return ids, nil
}
