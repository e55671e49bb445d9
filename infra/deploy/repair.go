package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/infra/preflight"
	"warren/infra/pulumistate"
	"warren/infra/stackfile"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// repair makes the state agree with the engines where a difference would make the next run fail.
func (s *Stack) repair(ctx context.Context, st pulumistate.State) (err error) {
	// The later steps rewrite the state with `pulumi stack import`, which would drop any pending operations.
	if len(st.Pending()) > 0 {
		if err := s.resolvePending(ctx, st); err != nil {
			return err
		}
		st, err = s.ExportState(ctx)
		if err != nil {
			return err
		}
	}
	if err := s.restoreEngineAddresses(ctx, st); err != nil {
		return err
	}
	return s.adoptMissing(ctx, st)
}

// resolvePending cleans up the leftovers of a killed run.
func (s *Stack) resolvePending(ctx context.Context, st pulumistate.State) (err error) {
	st, err = s.exportIfIdle(ctx, st)
	if err != nil || len(st.Pending()) == 0 {
		return err
	}
	unreachable, err := s.removeOrphans(ctx, st)
	if err != nil {
		return err
	}
	// A refresh needs every engine to be reachable. If one is not, just drop the pending operations. The
	// Pulumi program detects missing resources by itself.
	if len(unreachable) > 0 {
		delete(st.Deployment(), pulumistate.PendingOperations)
		return s.ImportState(ctx, st)
	}
	refresh := append([]string{"refresh", "--yes", "--skip-preview", "--clear-pending-creates"},
		s.stackFlags()...)
	output, err := s.pulumi(ctx, s.root, nil, refresh...)
	_, _ = s.opts.Stderr.Write(output)
	return err
}

// restoreEngineAddresses puts the real addresses of Docker providers back into the state. A provider whose
// host was unreachable during the last deployment has the placeholder [topology.UnreachableEngine] instead,
// which is replaced if the host is reachable now. The Pulumi program restores the addresses too, but it
// does not declare the provider of a host that is being removed.
func (s *Stack) restoreEngineAddresses(ctx context.Context, st pulumistate.State) error {
	hosts := st.LastDeployment().Hosts
	changed := false
	for _, provider := range st.OfType(pulumistate.ProviderType) {
		i := slices.IndexFunc(hosts, func(h topology.Host) bool { return h.Name == provider.Host() })
		if i < 0 || provider.Object("inputs").Text("host") != topology.UnreachableEngine {
			continue
		}
		if len(preflight.Unreachable(ctx, hosts[i:i+1])) > 0 {
			continue
		}
		for _, properties := range []pulumistate.Object{provider.Object("inputs"), provider.Object("outputs")} {
			if properties == nil {
				continue
			}
			properties["host"] = hosts[i].Engine
			if hosts[i].CertPath != "" {
				properties["certPath"] = hosts[i].CertPath
			}
		}
		changed = true
	}
	if !changed {
		return nil
	}
	return s.ImportState(ctx, st)
}

// isAdoptableNode reports whether an orphan is a running node that [Stack.adoptMissing] adds to the state.
// Such a node is kept, because the cluster may not be able to spare it. Its container is complete, as a
// container is only started after its creation has finished.
func isAdoptableNode(last preflight.LastDeployment, c container.Summary) bool {
	return last.Deployed && c.State == container.StateRunning &&
		c.Labels[topology.LabelRole] == topology.RoleNode && c.Labels[topology.LabelInputs] != ""
}

// removeOrphans removes the containers and networks that a killed run had started to create. That loses no
// data. Volumes are kept, because they contain data, and because creating a volume that already exists
// succeeds. A running node is never removed. removeOrphans returns the names of the hosts that it could not
// reach.
func (s *Stack) removeOrphans(ctx context.Context, st pulumistate.State) (unreachable []string, err error) {
	hosts, unreachable, err := s.ReachableHosts(ctx)
	if err != nil {
		return nil, err
	}
	// A stack on one machine has no hosts, and uses the engine in its settings.
	if len(hosts) == 0 && len(unreachable) == 0 {
		hosts = []topology.Host{{Engine: s.settings.Values[stackfile.EngineKey]}}
	}
	return unreachable, parallel.Each(hosts, func(h topology.Host) error {
		docker, err := engine.Connect(h)
		if err != nil {
			return err
		}
		defer docker.Close()
		return s.removeOrphansFrom(ctx, docker, st)
	})
}

// removeOrphansFrom removes the orphans on one engine.
func (s *Stack) removeOrphansFrom(ctx context.Context, docker *engine.Client, st pulumistate.State) error {
	for _, name := range st.PendingCreates(pulumistate.ContainerType) {
		matches, err := docker.Containers(ctx, s.nameFilter(name))
		if err != nil {
			return err
		}
		for _, c := range matches {
			if !st.IsOrphan(c.ID, c.Labels) || isAdoptableNode(st.LastDeployment(), c) {
				continue
			}
			isNode := c.Labels[topology.LabelRole] == topology.RoleNode
			if isNode && c.State == container.StateRunning {
				return fmt.Errorf("the last run on stack %s did not finish creating container %s%s, and it cannot be "+
					"added to the state. It was not removed, because the cluster may need its node. Start any other "+
					"nodes that are down, run `docker stop %[2]s`, and run this command again", s.name, name,
					preflight.OnHost(docker.Host))
			}
			s.reportOrphan("container", name)
			if err := docker.Remove(ctx, c.ID); err != nil {
				return err
			}
		}
	}
	for _, name := range st.PendingCreates(pulumistate.NetworkType) {
		matches, err := docker.Networks(ctx, s.nameFilter(name))
		if err != nil {
			return err
		}
		for _, n := range matches {
			if !st.IsOrphan(n.ID, n.Labels) {
				continue
			}
			s.reportOrphan("network", name)
			if err := docker.RemoveNetwork(ctx, n.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

// nameFilter selects the Docker objects that have the name and the stack's label.
func (s *Stack) nameFilter(name string) client.Filters {
	return engine.OfStack(s.name).Add("name", "^/?"+name+"$")
}

func (s *Stack) reportOrphan(kind, name string) {
	s.progress.Printf("The last run on stack %s did not finish creating %s %s: removing it.", s.name, kind, name)
}
