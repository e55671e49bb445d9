package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/topology"
)

// The Pulumi program also performs the checks in this file. They are repeated here because the program does
// not run during a refresh or a destroy.

// checkDockerContext returns an error if a Docker context is selected, because Pulumi's Docker provider
// would use it.
func (s *Stack) checkDockerContext() error {
	hosts, _ := s.settings.hosts() // The Pulumi program reports invalid hosts.
	values := s.settings.values
	return engine.CheckContext(values["docker:context"], values[engineKey], len(hosts) > 0)
}

// checkMachine returns an error if the current engine is not the one that the stack was deployed to. It
// only checks a single-engine stack that has been deployed. verb is the command being run, "up" or
// "down".
func (s *Stack) checkMachine(ctx context.Context, st state, verb string) error {
	last := st.lastDeployment()
	if len(last.Hosts) > 0 || !st.hasCluster() {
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
	return preflight.CheckMachine(ctx, docker, s.name, last.Owner, verb, lost)
}

// engineAddress returns the setting docker:host. It is empty if the environment selects the engine.
func (s *Stack) engineAddress(ctx context.Context) (string, error) {
	if address := s.settings.values[engineKey]; address != "" || !s.settings.engineMayBeSetElsewhere {
		return address, nil
	}
	text, err := s.pulumi(ctx, s.root, nil, "config", "get", engineKey, "--json", "--stack", s.name)
	if err != nil && strings.Contains(err.Error(), "not found") {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("reading the setting %s: %w", engineKey, err)
	}
	var setting struct{ Value string }
	if err := json.Unmarshal(text, &setting); err != nil {
		return "", fmt.Errorf("reading the setting %s: %w", engineKey, err)
	}
	return setting.Value, nil
}
