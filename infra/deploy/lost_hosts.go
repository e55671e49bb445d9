package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/infra/preflight"
	"warren/topology"
)

// forgetLostHosts removes the resources of lost hosts from the Pulumi state. A host is lost if it is
// unreachable and is no longer in the stack file. Pulumi cannot delete such resources, and would fail
// partway through the deployment.
func (s *Stack) forgetLostHosts(ctx context.Context, st state) error {
	hosts, _ := s.settings.hosts() // The Pulumi program reports invalid hosts.
	if len(hosts) == 0 {
		return nil
	}
	lost, err := preflight.LostHosts(ctx, st.lastDeployment(), hosts)
	if err != nil || len(lost) == 0 {
		return err
	}
	before := st.clone()
	forgotten, err := s.forgetHosts(ctx, st, lost)
	if err != nil {
		return err
	}
	if err := s.checkDeployable(ctx, st); err != nil {
		// The deployment would be refused, so undo the change to the state. The old state gets the current
		// manifest, because importState would otherwise conclude that another run has changed the state.
		before.deployment()[manifestField] = st.deployment()[manifestField]
		return errors.Join(err, s.revertState(context.WithoutCancel(ctx), before))
	}
	s.progress.Printf("Host %s is no longer in warren:hosts and does not answer: removing its %d resources "+
		"from the stack's state.", strings.Join(lost, " and host "), len(forgotten))
	fmt.Fprint(s.opts.Stderr, removalAdvice(lost, forgotten))
	return nil
}

// checkDeployable returns an error if a deployment would be refused for another reason than a damaged state.
func (s *Stack) checkDeployable(ctx context.Context, st state) error {
	// The half-created containers of a killed run must be removed, not adopted. If the preview fails,
	// revertState does that, so the next attempt gets further.
	if len(st.pending()) == 0 {
		if err := s.adoptMissing(ctx, st); err != nil {
			return err
		}
	}
	_, err := s.previewSilently(ctx)
	return err
}

// revertState imports the state from before a host was removed. An import drops the pending operations,
// which are the record of what a killed run was doing. This is therefore the last chance to remove the
// resources that such a run left behind.
func (s *Stack) revertState(ctx context.Context, st state) error {
	if err := s.importState(ctx, st); err != nil {
		return err
	}
	if len(st.pending()) == 0 {
		return nil
	}
	_, err := s.removeOrphans(ctx, st)
	return err
}

// forgetUnreachableHosts removes the resources of unreachable hosts from the state, because a destroy would
// otherwise fail on them and leave everything else in place. It returns advice for the operator on how to
// remove these resources.
func (s *Stack) forgetUnreachableHosts(ctx context.Context, st state) (advice string, err error) {
	hosts := st.lastDeployment().Hosts
	unreachable := preflight.Unreachable(ctx, hosts)
	names := strings.Join(unreachable, " and host ")
	switch len(unreachable) {
	case 0:
		return "", nil
	case len(hosts):
		return "", fmt.Errorf("no host of stack %s answers, so nothing can be removed: check the network to "+
			"host %s", s.name, names)
	}
	forgotten, err := s.forgetHosts(ctx, st, unreachable)
	if err != nil {
		return "", err
	}
	s.progress.Printf("Host %s does not answer: nothing on it will be removed.", names)
	return removalAdvice(unreachable, forgotten), nil
}

// forgetHosts removes the hosts' resources and providers from the stack's state, and returns what it
// removed. It also removes all dependencies on those resources, and removes the hosts from the stack
// outputs.
func (s *Stack) forgetHosts(ctx context.Context, st state, hosts []string) (forgotten []object, err error) {
	forgottenURNs := map[any]bool{}
	st.deployment().deleteFunc("resources", func(r any) bool {
		resource, _ := r.(map[string]any)
		onHost := slices.Contains(hosts, object(resource).host())
		if onHost {
			forgotten = append(forgotten, resource)
			forgottenURNs[resource["urn"]] = true
		}
		return onHost
	})
	st.deployment().deleteFunc(pendingOperations, func(p any) bool {
		operation, _ := p.(map[string]any)
		return forgottenURNs[object(operation).object("resource").text("urn")]
	})
	if len(st.pending()) == 0 {
		delete(st.deployment(), pendingOperations)
	}

	for _, r := range st.resources() {
		// A resource that has been replaced on another host is still in the state under the same URN.
		// Dependencies on that URN must be kept.
		delete(forgottenURNs, r.text("urn"))
	}
	isForgotten := func(urn any) bool { return forgottenURNs[urn] }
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
			// After an unfinished move, the outputs still name the node's previous host.
			isVolumeOfNode := func(r object) bool {
				return r.object("outputs").text("name") == node.text("container")+topology.VolumeSuffix
			}
			if slices.Contains(hosts, node.text("host")) || slices.ContainsFunc(forgotten, isVolumeOfNode) {
				// The node's data is lost with the host. Delete the record of that host, so that the next deployment
				// does not treat the node as moving away from it.
				delete(node, "host")
			}
		}
	}
	if err := s.importState(ctx, st); err != nil {
		return nil, fmt.Errorf("removing host %s from the state: %w", strings.Join(hosts, " and host "), err)
	}
	return forgotten, nil
}

// removalCommands lists the Docker command that removes each type of resource, in the order in which they
// must be run.
var removalCommands = []struct{ resourceType, command string }{
	{containerType, "docker rm -f"}, {volumeType, "docker volume rm"}, {networkType, "docker network rm"},
}

// removalAdvice returns instructions for removing the resources that were left on the hosts.
func removalAdvice(hosts []string, forgotten []object) (advice string) {
	for _, host := range hosts {
		commands := ""
		for _, removal := range removalCommands {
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
