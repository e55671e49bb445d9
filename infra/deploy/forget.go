package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/infra/preflight"
)

// forgetLostHosts removes from the state what was on hosts that are no longer in the stack and are
// unreachable. Pulumi can't delete it, and would fail halfway.
func (s *Stack) forgetLostHosts(ctx context.Context, st state) error {
	hosts, _ := s.settings.hosts() // the program says what is wrong with them
	if len(hosts) == 0 {
		return nil
	}
	lost, err := preflight.LostHosts(ctx, st.last(), hosts)
	if err != nil || len(lost) == 0 {
		return err
	}
	before := st.clone()
	forgotten, err := s.forget(ctx, st, lost)
	if err != nil {
		return err
	}
	if _, refused := s.plan(ctx); refused != nil {
		before.deployment()[manifest] = st.deployment()[manifest]
		return errors.Join(refused, s.restore(context.WithoutCancel(ctx), before))
	}
	s.printf("Host %s is no longer in warren:hosts and does not answer: removing its %d resources from the "+
		"stack's state.\n%s", strings.Join(lost, " and host "), len(forgotten), removalAdvice(lost, forgotten))
	return nil
}

// restore puts back a state from which a host was removed. Pulumi drops its pending operations, so that this
// is the last time to remove what a killed run has left.
func (s *Stack) restore(ctx context.Context, st state) error {
	err := s.replace(ctx, st)
	if err == nil && len(st.pending()) > 0 {
		_, err = s.removeOrphans(ctx, st)
	}
	return err
}

// forgetUnreachableHosts removes from the state what is on hosts that are unreachable: a destroy would stop
// there and leave the rest. It returns what to tell the operator about it.
func (s *Stack) forgetUnreachableHosts(ctx context.Context, st state) (advice string, err error) {
	hosts := st.last().Hosts
	unreachable := preflight.Unreachable(ctx, hosts)
	names := strings.Join(unreachable, " and host ")
	switch len(unreachable) {
	case 0:
		return "", nil
	case len(hosts):
		return "", fmt.Errorf("no host of stack %s answers, so nothing can be removed: check the network to "+
			"host %s", s.name, names)
	}
	forgotten, err := s.forget(ctx, st, unreachable)
	if err != nil {
		return "", err
	}
	s.printf("Host %s does not answer: nothing on it is removed.\n", names)
	return removalAdvice(unreachable, forgotten), nil
}

// forget removes the resources on hosts and the hosts' providers from the stack's state, and returns them.
// Nothing that stays depends on them any more, and the stack's outputs do not name the hosts.
func (s *Stack) forget(ctx context.Context, st state, hosts []string) (forgotten []object, err error) {
	urns := map[any]bool{}
	st.deployment().deleteFunc("resources", func(r any) bool {
		resource, _ := r.(map[string]any)
		goes := slices.Contains(hosts, object(resource).host())
		if goes {
			forgotten, urns[resource["urn"]] = append(forgotten, resource), true
		}
		return goes
	})
	st.deployment().deleteFunc(pendingOperations, func(p any) bool {
		operation, _ := p.(map[string]any)
		return urns[object(operation).object("resource").text("urn")]
	})
	if len(st.pending()) == 0 {
		delete(st.deployment(), pendingOperations)
	}
	for _, r := range st.resources() {
		delete(urns, r.text("urn")) // its successor on another host has the same
	}
	isForgotten := func(urn any) bool { return urns[urn] }
	for _, r := range st.resources() {
		r.deleteFunc("dependencies", isForgotten)
		properties := r.object("propertyDependencies")
		for name := range properties {
			properties.deleteFunc(name, isForgotten)
		}
	}
	for _, outputs := range st.outputs() {
		outputs.deleteFunc("hosts", func(h any) bool {
			host, _ := h.(map[string]any)
			return slices.Contains(hosts, object(host).text("name"))
		})
		for _, node := range outputs.list("nodes") {
			if slices.Contains(hosts, node.text("host")) {
				delete(node, "host") // it goes nowhere from there: its data are lost
			}
		}
	}
	if err := s.replace(ctx, st); err != nil {
		return nil, fmt.Errorf("forget host %s: %w", strings.Join(hosts, " and host "), err)
	}
	return forgotten, nil
}

// removals are what a stack has on an engine, with the command that removes it, in the order in which that
// works.
var removals = []struct{ resourceType, command string }{
	{containerType, "docker rm -f"}, {volumeType, "docker volume rm"}, {networkType, "docker network rm"},
}

// removalAdvice says how to remove what was left on hosts.
func removalAdvice(hosts []string, forgotten []object) (advice string) {
	for _, host := range hosts {
		commands := ""
		for _, removal := range removals {
			var names []string
			for _, r := range forgotten {
				name := r.object("outputs").text("name")
				if r.host() == host && r.text("type") == removal.resourceType && name != "" {
					names = append(names, name)
				}
			}
			if len(names) > 0 {
				slices.Sort(names)
				commands += fmt.Sprintf("    %s %s\n", removal.command, strings.Join(names, " "))
			}
		}
		if commands != "" {
			advice += fmt.Sprintf("\nHost %s did not answer. The stack's resources on it remain, and its containers "+
				"start again with the host.\nTo remove them, run on that host:\n%s", host, commands)
		}
	}
	return advice
}
