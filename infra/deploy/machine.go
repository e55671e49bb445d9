package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"warren/infra/preflight"
	"warren/infra/pulumistate"
	"warren/infra/stackfile"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/project"
	"warren/topology"
)

// The Pulumi program also performs the checks in this file. They are repeated here because the program does
// not run during a refresh or a deletion.

// CheckDockerContext returns an error if a Docker context is selected, because Pulumi's Docker provider
// would use it.
func (s *Stack) CheckDockerContext() error {
	hosts, _ := s.settings.Hosts() // The Pulumi program reports invalid hosts.
	values := s.settings.Values
	return engine.CheckContext(values["docker:context"], values[stackfile.EngineKey], len(hosts) > 0)
}

// checkMachine returns an error if the current engine is not the one that the stack was deployed to. It
// only checks a single-engine stack that has been deployed. verb is the command being run, "up" or
// "down".
func (s *Stack) checkMachine(ctx context.Context, st pulumistate.State, verb string) error {
	last := st.LastDeployment()
	if len(last.Hosts) > 0 || !st.HasCluster() {
		return nil
	}
	address, err := s.engineAddress(ctx)
	if err != nil {
		return err
	}
	docker, err := engine.Connect(topology.Host{Engine: address})
	if err != nil {
		return err
	}
	defer docker.Close()
	lost := s.opts.Lost || os.Getenv(topology.LostVariable) == "1"
	return preflight.CheckMachine(ctx, docker, s.reference, last.Owner, verb, lost)
}

// confirmAbsent is what [Stack.Down] does for a stack that the backend does not have. It only succeeds if the
// engines do not have the stack either.
func (s *Stack) confirmAbsent(ctx context.Context) error {
	complete, err := s.checkNoOtherState(ctx, "")
	if err != nil {
		return err
	}
	if !complete {
		return fmt.Errorf("there is no stack %s in %s, but its cluster may still exist, because not all of its "+
			"Docker engines could be checked. Make sure that they are reachable. %s", s.reference, s.Backend(),
			project.OtherBackendAdvice(ctx, s.root, s.name))
	}
	s.progress.Printf("There is no stack %s in %s.", s.reference, s.Backend())
	return nil
}

// checkNoOtherState returns an error if the engines in the settings have a cluster with the stack's name that
// does not belong to owner. This happens when the login has changed since the cluster was deployed. complete
// reports whether all engines could be checked.
func (s *Stack) checkNoOtherState(ctx context.Context, owner string) (complete bool, err error) {
	hosts, hostsErr := s.settings.Hosts()
	if len(hosts) == 0 {
		address, err := s.engineAddress(ctx)
		if errors.Is(err, ErrNoStack) {
			return false, nil // Pulumi can only evaluate the setting for a stack that exists.
		}
		if err != nil {
			return false, err
		}
		hosts = []topology.Host{{Engine: address}}
	}
	found, enginesErr := parallel.Map(hosts, func(host topology.Host) (bool, error) {
		docker, err := preflight.ConnectIfReachable(ctx, host)
		if err != nil {
			return false, err
		}
		defer docker.Close()
		return preflight.HasForeignObjects(ctx, docker, s.name, owner)
	})
	if slices.Contains(found, true) {
		return false, fmt.Errorf("stack %s has containers or volumes that another state created, and that are not "+
			"recorded in %s. Nothing was changed. %s. If that state is lost, restore it with "+
			"`warren restore ARCHIVE --state`, or manually remove the Docker objects with the label %s",
			s.reference, s.Backend(), project.OtherBackendAdvice(ctx, s.root, s.name), topology.StackLabel(s.name))
	}
	return hostsErr == nil && enginesErr == nil, nil
}

// engineAddress returns the setting docker:host. It is empty if the environment selects the engine.
func (s *Stack) engineAddress(ctx context.Context) (string, error) {
	if address := s.settings.Values[stackfile.EngineKey]; address != "" || !s.settings.EngineMayBeSetElsewhere {
		return address, nil
	}
	text, err := s.pulumi(ctx, s.root, nil, "config", "get", stackfile.EngineKey, "--json", "--stack",
		s.reference)
	if err != nil && strings.Contains(err.Error(), "not found") {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("reading the setting %s: %w", stackfile.EngineKey, err)
	}
	var setting struct{ Value string }
	if err := json.Unmarshal(text, &setting); err != nil {
		return "", fmt.Errorf("reading the setting %s: %w", stackfile.EngineKey, err)
	}
	return setting.Value, nil
}
