package main

import (
	"context"
	"fmt"

	"warren/infra/agentbinary"
	"warren/internal/engine"
)

// buildAgents builds the agent for each host, by the name of the host, once for each kind of processor.
// Nothing changes on hosts that are unreachable, so any build does for them.
func buildAgents(
	ctx context.Context, docker engine.Group, unreachable []string, build builder,
) (map[string]*agentbinary.Binary, error) {
	agents, built := map[string]*agentbinary.Binary{}, map[string]*agentbinary.Binary{}
	for _, host := range docker {
		info, err := host.Info(ctx)
		if err != nil {
			return nil, fmt.Errorf("ask the engine for its architecture: %w", err)
		}
		if built[info.Architecture] == nil {
			agent, err := build(ctx, ".", info.Architecture)
			if err != nil {
				return nil, err
			}
			built[info.Architecture] = &agent
		}
		agents[host.Host] = built[info.Architecture]
	}
	for _, host := range unreachable {
		agents[host] = agents[docker[0].Host]
	}
	return agents, nil
}
