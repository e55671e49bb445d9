package deploy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/topology"
)

// forgetLost removes from the state what was on hosts that are no longer in the stack and are away.
// Pulumi can't delete it, and would fail halfway. It returns the new state.
func (s *Stack) forgetLost(ctx context.Context, state stateFile, flags []string) (stateFile, error) {
	settings, err := settingsOf(s.root, s.name, flags...)
	if err != nil {
		return state, err
	}
	hosts, err := settings.hosts()
	if err != nil || len(hosts) == 0 {
		return state, nil //nolint:nilerr // the program says what is wrong with the hosts
	}
	resources, err := state.Deployment.list(stateResources)
	if err != nil {
		return state, fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	gone := slices.DeleteFunc(hostsIn(resources), func(h topology.Host) bool {
		return slices.ContainsFunc(hosts, func(kept topology.Host) bool { return kept.Name == h.Name })
	})
	lost := hostsAway(ctx, gone)
	if len(lost) == 0 {
		return state, nil
	}
	if err := errors.Join(keepsMost(resources, lost), reallyLost(ctx, gone, lost, hosts)); err != nil {
		return state, err
	}
	before := maps.Clone(state.Deployment)
	forgotten, err := s.forgetOn(ctx, state, resources, lost)
	if err != nil {
		return state, err
	}
	if _, refused := s.preview(ctx, flags); refused != nil {
		before[stateManifest] = state.Deployment[stateManifest]
		return state, errors.Join(refused, s.restore(context.WithoutCancel(ctx), stateFile{state.Version, before}))
	}
	fmt.Fprintf(s.err, "Host %s is no longer in warren:hosts and does not answer: removing its %d resources "+
		"from the stack's state.\n", strings.Join(lost, " and host "), len(forgotten))
	for _, host := range lost {
		fmt.Fprint(s.err, removal(host, forgotten))
	}
	return state, nil
}

// restore puts back a state from which a host was removed. Pulumi drops unfinished operations from what it is
// given, so that this is the last time to remove what a killed run has left.
func (s *Stack) restore(ctx context.Context, state stateFile) error {
	err := s.replace(ctx, state)
	if err != nil {
		return err
	}
	left, err := leftIn(state)
	if err == nil && left.pending {
		_, err = s.removeHalfMade(ctx, left)
	}
	return err
}

// forgetAway lets the state forget what is on hosts that are away: Pulumi would stop there and leave the
// rest. It returns what to tell the operator about it.
func (s *Stack) forgetAway(ctx context.Context, state stateFile) (string, error) {
	resources, err := state.Deployment.list(stateResources)
	if err != nil {
		return "", fmt.Errorf("the state of stack %s cannot be read: %w", s.name, err)
	}
	hosts := hostsIn(resources)
	away := hostsAway(ctx, hosts)
	switch len(away) {
	case 0:
		return "", nil
	case len(hosts):
		return "", fmt.Errorf("no host of stack %s answers, so nothing can be removed: check the network to "+
			"host %s", s.name, strings.Join(away, " and host "))
	}
	forgotten, err := s.forgetOn(ctx, state, resources, away)
	if err != nil {
		return "", err
	}
	fmt.Fprintf(s.err, "Host %s does not answer: nothing on it is removed.\n",
		strings.Join(away, " and host "))
	var text strings.Builder
	for _, host := range away {
		text.WriteString(removal(host, forgotten))
	}
	return text.String(), nil
}

// forgetOn lets the state forget the resources on hosts, and returns these.
func (s *Stack) forgetOn(
	ctx context.Context, state stateFile, resources []stateResource, hosts []string,
) ([]stateResource, error) {
	rest, forgotten := forget(resources, hosts)
	pending, err := state.Deployment.list(statePending)
	if err != nil {
		return nil, err
	}
	pending = slices.DeleteFunc(pending, func(p stateResource) bool { return has(forgotten, p.pendingURN()) })
	err = state.Deployment.setList(stateResources, rest)
	if err == nil && len(pending) > 0 {
		err = state.Deployment.setList(statePending, pending)
	}
	if err == nil && len(pending) == 0 {
		delete(state.Deployment, statePending)
	}
	if err == nil {
		err = s.replace(ctx, state)
	}
	if err != nil {
		return nil, fmt.Errorf("forget host %s: %w", strings.Join(hosts, " and host "), err)
	}
	return forgotten, nil
}

// keepsMost fails if half of the nodes or more were on the lost hosts. Then the cluster has lost its data,
// and the other nodes would found a new one.
func keepsMost(resources []stateResource, hosts []string) error {
	nodes := entries(outputsOf(resources), "nodes")
	lost := 0
	for _, n := range nodes {
		if host, _ := n["host"].(string); slices.Contains(hosts, host) {
			lost++
		}
	}
	if 2*lost < len(nodes) {
		return nil
	}
	return fmt.Errorf("host %s does not answer and is no longer in warren:hosts. %d of %d nodes were there, so "+
		"that the others have no majority. Start one of these hosts again. Do not destroy the stack: the other "+
		"nodes may have the only copy of messages. If the hosts are lost for good, follow \"Half of the nodes or "+
		"more are lost\" in docs/recovery.md", strings.Join(hosts, " and host "), lost, len(nodes))
}

// forget returns the resources without those on hosts and without the hosts' providers, and what was left
// out. Nothing that stays depends on them any more, and the stack's outputs do not name the hosts.
func forget(resources []stateResource, hosts []string) (rest, forgotten []stateResource) {
	for _, r := range resources {
		if slices.Contains(hosts, r.hostOf()) {
			forgotten = append(forgotten, r)
		} else {
			rest = append(rest, r)
		}
	}
	stays := map[string]bool{}
	for _, r := range rest {
		stays[r.text("urn")] = true
	}
	isForgotten := func(urn any) bool {
		text, _ := urn.(string)
		return has(forgotten, text) && !stays[text]
	}
	for _, r := range rest {
		if list, ok := r["dependencies"].([]any); ok {
			r["dependencies"] = slices.DeleteFunc(list, isForgotten)
		}
		properties, _ := r["propertyDependencies"].(map[string]any)
		for name, value := range properties {
			if list, ok := value.([]any); ok {
				properties[name] = slices.DeleteFunc(list, isForgotten)
			}
		}
	}
	outputs := outputsOf(rest)
	if outputs == nil {
		return rest, forgotten
	}
	var kept []any
	for _, h := range entries(outputs, "hosts") {
		if name, _ := h["name"].(string); !slices.Contains(hosts, name) {
			kept = append(kept, h)
		}
	}
	outputs["hosts"] = kept
	for _, n := range entries(outputs, "nodes") {
		if host, _ := n["host"].(string); slices.Contains(hosts, host) {
			delete(n, "host") // it goes nowhere from there: its data are lost
		}
	}
	return rest, forgotten
}

// kinds are what a stack has on an engine, with the command that removes it, in the order in which that
// works.
var kinds = []struct{ resource, command string }{
	{containerType, "docker rm -f"}, {volumeType, "docker volume rm"}, {networkType, "docker network rm"},
}

// removal says how to remove what was left on a host.
func removal(host string, forgotten []stateResource) string {
	var text strings.Builder
	for _, kind := range kinds {
		var names []string
		for _, r := range forgotten {
			outputs, _ := r["outputs"].(map[string]any)
			name, _ := outputs["name"].(string)
			if r.hostOf() == host && r.text("type") == kind.resource && name != "" {
				names = append(names, name)
			}
		}
		if len(names) > 0 {
			slices.Sort(names)
			fmt.Fprintf(&text, "    %s %s\n", kind.command, strings.Join(names, " "))
		}
	}
	if text.Len() == 0 {
		return ""
	}
	return fmt.Sprintf("\nHost %s did not answer. The stack's resources on it remain, and its containers start "+
		"again with the host.\nTo remove them, run on that host:\n%s", host, text.String())
}
