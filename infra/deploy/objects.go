package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/client"

	"warren/infra/preflight"
	"warren/infra/pulumistate"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// reachableEngines returns those of the hosts that respond. If there are no hosts, it stands for the engine
// that the stack's settings select.
func (s *Stack) reachableEngines(ctx context.Context, hosts []topology.Host) ([]topology.Host, error) {
	if len(hosts) == 0 {
		address, err := s.engineAddress(ctx)
		if err != nil {
			return nil, err
		}
		hosts = []topology.Host{{Engine: address}}
	}
	unreachable := preflight.Unreachable(ctx, hosts)
	return slices.DeleteFunc(slices.Clone(hosts), func(host topology.Host) bool {
		return slices.Contains(unreachable, host.Name)
	}), nil
}

// checkNetworksUnused returns an error if a running container that does not belong to the stack is attached
// to one of the stack's networks. That network could not be removed with the rest of the cluster.
func (s *Stack) checkNetworksUnused(ctx context.Context, st pulumistate.State) error {
	if len(st.OfType(pulumistate.NetworkType)) == 0 {
		return nil
	}
	hosts, err := s.reachableEngines(ctx, st.LastDeployment().Hosts)
	if err != nil {
		return err
	}
	namesByHost, err := parallel.Map(hosts, func(host topology.Host) ([]string, error) {
		return s.foreignContainers(ctx, st, host)
	})
	network := (&topology.Cluster{Stack: s.name}).NetworkName()
	if err != nil {
		return fmt.Errorf("listing the containers on the network %s: %w", network, err)
	}
	if names := slices.Concat(namesByHost...); len(names) > 0 {
		slices.Sort(names)
		return fmt.Errorf("the stack cannot be deleted while other containers are attached to the network %s: %s. "+
			"Stop them, for example with `docker compose down` or `docker stop`, and run the same command again",
			network, strings.Join(names, ", "))
	}
	return nil
}

// foreignContainers names the running containers on a host's network that do not belong to the stack.
func (s *Stack) foreignContainers(
	ctx context.Context, st pulumistate.State, host topology.Host,
) (names []string, err error) {
	networks := st.OfType(pulumistate.NetworkType)
	i := slices.IndexFunc(networks, func(r pulumistate.Object) bool { return r.Host() == host.Name })
	if i < 0 {
		return nil, nil
	}
	docker, err := engine.Connect(host)
	if err != nil {
		return nil, err
	}
	defer docker.Close()
	containers, err := docker.Running(ctx, client.Filters{}.Add("network", networks[i].Text("id")))
	if err != nil {
		return nil, err
	}
	for _, c := range containers {
		if c.Labels[topology.LabelStack] != s.name && len(c.Names) > 0 {
			names = append(names, strings.TrimPrefix(c.Names[0], "/")+preflight.OnHost(host.Name))
		}
	}
	return names, nil
}

// FindUntracked returns the objects of owner that are on the reachable hosts, but not in st. If there are no
// hosts, it searches the engine that the stack's settings select.
func (s *Stack) FindUntracked(
	ctx context.Context, st pulumistate.State, hosts []topology.Host, owner string,
) ([]pulumistate.DockerObject, error) {
	hosts, err := s.reachableEngines(ctx, hosts)
	if err != nil {
		return nil, err
	}
	objects, err := parallel.Map(hosts, func(host topology.Host) ([]pulumistate.DockerObject, error) {
		objects, err := st.FindUntrackedOn(ctx, s.name, host, owner)
		if err != nil {
			return nil, fmt.Errorf("comparing the state of stack %s with the engine%s: %w", s.name,
				preflight.OnHost(host.Name), err)
		}
		return objects, nil
	})
	return slices.Concat(objects...), err
}
