package deploy

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/client"

	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// repair removes what a killed run has left behind and the next one would stumble over.
func (s *Stack) repair(ctx context.Context, st state) (err error) {
	// The addresses are only restored in a state without pending operations, because an import drops these.
	if len(st.pending()) == 0 {
		return s.restoreEngineAddresses(ctx, st)
	}
	st, err = s.whenIdle(ctx, st)
	if err != nil || len(st.pending()) == 0 {
		return err
	}
	unreachable, err := s.removeOrphans(ctx, st)
	if err != nil {
		return err
	}
	if len(unreachable) > 0 { // a refresh needs every engine; the program finds what is missing
		delete(st.deployment(), pendingOperations)
		return s.replace(ctx, st)
	}
	refresh := append([]string{"refresh", "--yes", "--skip-preview", "--clear-pending-creates"}, s.target()...)
	output, err := s.pulumi(ctx, s.root, nil, refresh...)
	s.printf("%s", output)
	return err
}

// restoreEngineAddresses gives the providers in the state their real addresses back, if their hosts were
// unreachable during the last deployment and answer now: see [topology.UnreachableEngine]. The program does
// that too, but it does not run for a destroy, and it no longer declares a host that is being removed.
func (s *Stack) restoreEngineAddresses(ctx context.Context, st state) error {
	hosts, changed := st.last().Hosts, false
	for _, provider := range st.ofType(providerType) {
		i := slices.IndexFunc(hosts, func(h topology.Host) bool { return h.Name == provider.host() })
		if i < 0 || provider.object("inputs").text("host") != topology.UnreachableEngine {
			continue
		}
		if len(preflight.Unreachable(ctx, hosts[i:i+1])) > 0 {
			continue
		}
		for _, properties := range []object{provider.object("inputs"), provider.object("outputs")} {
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
	return s.replace(ctx, st)
}

// creating returns the names of the resources of a type whose creation was begun and not ended.
func (st state) creating(resourceType string) (names []string) {
	for _, operation := range st.pending() {
		resource := operation.object("resource")
		name := resource.object("inputs").text("name")
		if operation.text("type") == "creating" && resource.text("type") == resourceType && name != "" {
			names = append(names, name)
		}
	}
	return names
}

// isOrphan reports whether the state has made something on an engine, and does not know its ID.
func (st state) isOrphan(id string, labels map[string]string) bool {
	known := slices.ContainsFunc(st.resources(), func(r object) bool { return r.text("id") == id })
	return !known && !preflight.Foreign(labels, st.last().Owner)
}

// removeOrphans removes the containers and networks that a killed run had begun to create. Nothing in them is
// lost. Volumes stay: they hold data, and creating one that exists succeeds. It returns the hosts that are
// unreachable.
func (s *Stack) removeOrphans(ctx context.Context, st state) (unreachable []string, err error) {
	hosts, unreachable, err := s.reachableHosts(ctx)
	if err != nil {
		return nil, err
	}
	if len(hosts) == 0 && len(unreachable) == 0 {
		hosts = []topology.Host{{Engine: s.settings.values[engineKey]}}
	}
	return unreachable, parallel.Each(hosts, func(h topology.Host) error {
		docker, err := engine.Connect(h)
		if err != nil {
			return err
		}
		defer docker.Close()
		return s.removeFrom(ctx, docker, st)
	})
}

// removeFrom removes the orphans on one engine.
func (s *Stack) removeFrom(ctx context.Context, docker *engine.Client, st state) error {
	for _, name := range st.creating(containerType) {
		found, err := docker.Containers(ctx, s.named(name))
		if err != nil {
			return err
		}
		for _, c := range found {
			if !st.isOrphan(c.ID, c.Labels) {
				continue
			}
			s.announce("container", name)
			serves := strings.Contains(c.Status, "(healthy)")
			if serves && c.Labels[topology.LabelRole] == topology.RoleNode { // it hands over first
				if err := docker.Stop(ctx, c.ID); err != nil {
					return err
				}
			}
			if err := docker.Remove(ctx, c.ID); err != nil {
				return err
			}
		}
	}
	for _, name := range st.creating(networkType) {
		found, err := docker.Networks(ctx, s.named(name))
		if err != nil {
			return err
		}
		for _, n := range found {
			if !st.isOrphan(n.ID, n.Labels) {
				continue
			}
			s.announce("network", name)
			if err := docker.RemoveNetwork(ctx, n.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

// named selects what has a name and the stack's label.
func (s *Stack) named(name string) client.Filters {
	return engine.OfStack(s.name).Add("name", "^/?"+name+"$")
}

func (s *Stack) announce(kind, name string) {
	s.printf("The last run on stack %s did not finish creating %s %s: removing it.\n", s.name, kind, name)
}
