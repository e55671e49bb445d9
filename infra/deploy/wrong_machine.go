package deploy

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/pulumi/pulumi/sdk/v3/go/common/apitype"

	"warren/internal/engine"
	"warren/topology"
)

// lostFlag says that all that the stack had on its machine is lost. The program is told by
// topology.LostVariable.
const lostFlag = "--lost"

// confirmLoss takes lostFlag out of flags, and passes on what it says.
func confirmLoss(flags []string) (others []string, lost bool, err error) {
	others, given := takeFlag(flags, lostFlag)
	if given {
		err = os.Setenv(topology.LostVariable, "1")
	}
	return others, os.Getenv(topology.LostVariable) == "1", err
}

// refuseContext refuses a Docker context, which `pulumi destroy` and a refresh would follow as well.
func (s *Stack) refuseContext(flags []string) error {
	settings, err := settingsOf(s.root, s.name, flags...)
	if err != nil {
		return err
	}
	hosts, _ := settings.hosts() // what is wrong with them is for the program to tell
	return engine.RefuseContext(settings["docker:context"], settings["docker:host"], len(hosts) > 0)
}

// requireHere refuses to go on if the state has volumes on the only engine, and that has nothing of the
// stack. Then the stack most likely runs on another machine. A deployment would make a second, empty cluster
// here, and the state would forget the first one. What another state made here does not count. It has the
// same names, by which Pulumi would delete its volumes, so that not even a confirmed loss is a reason to go
// on.
func (s *Stack) requireHere(
	ctx context.Context, state stateFile, verb string, lost bool, flags []string,
) error {
	resources, err := state.Deployment.list(stateResources)
	if err != nil {
		return err
	}
	pending, err := state.Deployment.list(statePending)
	if err != nil {
		return err
	}
	// A killed run may have deleted the last volume, and not have written that down.
	isDeleted := func(urn string) bool {
		return slices.ContainsFunc(pending, func(p stateResource) bool {
			return p.text("type") == string(apitype.OperationTypeDeleting) && p.pendingURN() == urn
		})
	}
	isVolume := func(r stateResource) bool { return r.text("type") == volumeType && !isDeleted(r.text("urn")) }
	if len(hostsIn(resources)) > 0 || !slices.ContainsFunc(resources, isVolume) {
		return nil
	}
	left, err := leftIn(state)
	if err != nil {
		return err
	}
	settings, err := settingsOf(s.root, s.name, flags...)
	if err != nil {
		return err
	}
	host := settings["docker:host"]
	if host == "" && hidden(s.root, s.name, "docker:host") {
		value, err := s.project.GetConfig(ctx, s.name, "docker:host")
		if err != nil && !strings.Contains(err.Error(), "not found") {
			return nil // it most likely names the same engine from every machine
		}
		host = value.Value
	}
	found, err := labelsOn(ctx, topology.Host{Engine: host}, s.name)
	ours := func(labels map[string]string) bool {
		return left.owner != "" && labels[topology.LabelOwner] == left.owner
	}
	others := func(labels map[string]string) bool { return !left.made(labels) }
	switch {
	case err != nil || slices.ContainsFunc(found, ours):
		return err
	case !slices.ContainsFunc(found, others) && len(found) > 0:
		return nil // it was made before owners were in labels
	case len(found) > 0:
		return fmt.Errorf("stack %s on this machine was made from another state, such as that of another clone. "+
			"Run this where your own stack %[1]s runs. Only if that is lost, run `pulumi stack rm %[1]s --force "+
			"--preserve-config`, by which Pulumi forgets it", s.name)
	case lost:
		return nil
	}
	return fmt.Errorf("nothing of stack %s is on this machine, although Pulumi's state has its volumes. If it "+
		"runs on another machine, run this there. Only if its containers and volumes are all lost, run "+
		"`make %s STACK=%[1]s LOST=1`", s.name, verb)
}

// labelsOn are the labels of each container and volume of a stack's name on an engine.
func labelsOn(ctx context.Context, host topology.Host, stack string) ([]map[string]string, error) {
	docker, err := engine.Connect(host)
	if err != nil {
		return nil, err
	}
	defer docker.Close()
	ofStack := engine.OfStack(stack)
	containers, err := docker.Containers(ctx, ofStack)
	if err != nil {
		return nil, err
	}
	volumes, err := docker.Volumes(ctx, ofStack)
	if err != nil {
		return nil, err
	}
	var labels []map[string]string
	for _, c := range containers {
		labels = append(labels, c.Labels)
	}
	for _, v := range volumes {
		labels = append(labels, v.Labels)
	}
	return labels, nil
}
