package deploy

import (
	"context"
	"encoding/json"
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
// only checks a single-engine stack whose state contains volumes. verb is the command being run, "up" or
// "down".
func (s *Stack) checkMachine(ctx context.Context, st state, verb string) error {
	last := st.lastDeployment()
	if len(last.Hosts) > 0 || !st.hasVolumes() {
		return nil
	}
	// Value is the engine's address, from docker:host. The struct matches the output of `pulumi config get
	// --json`, which is needed if the setting is encrypted or is not in the stack file
	// (engineMayBeSetElsewhere).
	engineSetting := struct{ Value string }{s.settings.values[engineKey]}
	if engineSetting.Value == "" && s.settings.engineMayBeSetElsewhere {
		text, err := s.pulumi(ctx, s.root, nil, "config", "get", engineKey, "--json", "--stack", s.name)
		if err == nil {
			err = json.Unmarshal(text, &engineSetting)
		}
		if err != nil && !strings.Contains(err.Error(), "not found") {
			// docker:host cannot be read, so skip the check. If it is set, it most likely names the same engine on
			// every machine, so running the command on another machine does no harm.
			return nil
		}
	}
	docker, err := engine.Connect(topology.Host{Engine: engineSetting.Value})
	if err != nil {
		return err
	}
	defer docker.Close()
	lost := s.opts.Lost || os.Getenv(topology.LostVariable) == "1"
	return preflight.CheckMachine(ctx, docker, s.name, last.Owner, verb, lost)
}
