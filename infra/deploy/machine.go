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

// The program makes these checks too, but it runs neither in a refresh nor in a destroy.

// checkContext refuses a Docker context, which Pulumi would follow.
func (s *Stack) checkContext() error {
	hosts, _ := s.settings.hosts() // the program says what is wrong with them
	values := s.settings.values
	return engine.RefuseContext(values["docker:context"], values[engineKey], len(hosts) > 0)
}

// checkMachine returns an error if the state has volumes on the only engine, and that is not the stack's.
// verb is "up" or "down".
func (s *Stack) checkMachine(ctx context.Context, st state, verb string) error {
	last := st.last()
	if len(last.Hosts) > 0 || !st.hasVolumes() {
		return nil
	}
	host := struct{ Value string }{s.settings.values[engineKey]}
	if host.Value == "" && s.settings.engineHidden {
		text, err := s.pulumi(ctx, s.root, nil, "config", "get", engineKey, "--json", "--stack", s.name)
		if err == nil {
			err = json.Unmarshal(text, &host)
		}
		if err != nil && !strings.Contains(err.Error(), "not found") {
			return nil // it most likely names the same engine from every machine
		}
	}
	docker, err := engine.Connect(topology.Host{Engine: host.Value})
	if err != nil {
		return err
	}
	defer docker.Close()
	lost := s.opts.Lost || os.Getenv(topology.LostVariable) == "1"
	return preflight.CheckMachine(ctx, docker, s.name, last.Owner, verb, lost)
}
