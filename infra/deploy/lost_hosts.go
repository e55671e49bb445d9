package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"warren/infra/preflight"
	"warren/infra/pulumistate"
)

// forgetLostHosts removes the resources of lost hosts from the Pulumi state. A host is lost if it is
// unreachable and is no longer in the stack file. Pulumi cannot delete such resources, and would fail
// partway through the deployment.
func (s *Stack) forgetLostHosts(ctx context.Context, st pulumistate.State) error {
	hosts, _ := s.settings.Hosts() // The Pulumi program reports invalid hosts.
	if len(hosts) == 0 {
		return nil
	}
	lost, err := preflight.LostHosts(ctx, st.LastDeployment(), hosts)
	if err != nil || len(lost) == 0 {
		return err
	}
	before := st.Clone()
	forgotten, err := s.forgetHosts(ctx, st, lost)
	if err != nil {
		return err
	}
	if err := s.checkDeployable(ctx, st); err != nil {
		// The deployment would be refused, so undo the change to the state. The old state gets the current
		// manifest, because ImportState would otherwise conclude that another run has changed the state.
		before.Deployment()[pulumistate.ManifestField] = st.Deployment()[pulumistate.ManifestField]
		return errors.Join(err, s.revertState(context.WithoutCancel(ctx), before))
	}
	s.progress.Printf("Host %s is no longer in warren:hosts and does not answer: removing its %d resources "+
		"from the stack's state.", strings.Join(lost, " and host "), len(forgotten))
	fmt.Fprint(s.opts.Stderr, removalAdvice(lost, forgotten))
	return nil
}

// checkDeployable returns an error if a deployment would be refused for another reason than a damaged state.
func (s *Stack) checkDeployable(ctx context.Context, st pulumistate.State) error {
	// The half-created containers of a killed run must be removed, not adopted. If the preview fails,
	// revertState does that, so the next attempt gets further.
	if len(st.Pending()) == 0 {
		if err := s.adoptMissing(ctx, st); err != nil {
			return err
		}
	}
	_, err := s.runPreview(ctx)
	return err
}

// revertState imports the state from before a host was removed. An import drops the pending operations,
// which are the record of what a killed run was doing. This is therefore the last chance to remove the
// resources that such a run left behind.
func (s *Stack) revertState(ctx context.Context, st pulumistate.State) error {
	if err := s.ImportState(ctx, st); err != nil {
		return err
	}
	if len(st.Pending()) == 0 {
		return nil
	}
	_, err := s.removeOrphans(ctx, st)
	return err
}

// forgetHosts removes the hosts from the stack's state, and returns the resources that it removed.
func (s *Stack) forgetHosts(
	ctx context.Context, st pulumistate.State, hosts []string,
) ([]pulumistate.Object, error) {
	forgotten := st.ForgetHosts(hosts)
	if err := s.ImportState(ctx, st); err != nil {
		return nil, fmt.Errorf("removing host %s from the state: %w", strings.Join(hosts, " and host "), err)
	}
	return forgotten, nil
}

// removalCommands lists the Docker command that removes each type of resource, in the order in which they
// must be run.
var removalCommands = []struct{ resourceType, command string }{
	{pulumistate.ContainerType, "docker rm -f"}, {pulumistate.VolumeType, "docker volume rm"},
	{pulumistate.NetworkType, "docker network rm"},
}

// removalAdvice returns instructions for removing the resources that were left on the hosts.
func removalAdvice(hosts []string, forgotten []pulumistate.Object) (advice string) {
	for _, host := range hosts {
		commands := ""
		for _, removal := range removalCommands {
			var names []string
			for _, r := range forgotten {
				name := r.Object("outputs").Text("name")
				if r.Host() == host && r.Text("type") == removal.resourceType && name != "" {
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
