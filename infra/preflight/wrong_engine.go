package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/topology"
)

// has tells whether an engine has something that was made from the state which owner identifies. Another
// cluster of the same name does not count.
func (f *LiveState) has(owner string) bool {
	return owner != "" && slices.ContainsFunc(f.resources, func(r resource) bool {
		return f.Last.ownerOf(r, owner) == ""
	})
}

// CheckEngine returns an error if Pulumi works on another engine than docker, which Look has asked. It is for
// clusters on one engine. networkID is the ID of the cluster's network in Pulumi's state.
//
// On a wrong engine, Look finds nothing. Pulumi replaces what is not found, and would delete all data on the
// right engine.
func (f *LiveState) CheckEngine(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, networkID string,
) error {
	found, err := docker.Networks(ctx, client.Filters{}.Add("id", networkID))
	if err != nil {
		return fmt.Errorf("look for the network of cluster %s: %w", cluster.Stack, err)
	}
	if len(found) > 0 {
		return nil
	}
	elsewhere := "If the Docker provider uses another one, set Engine of ClusterArgs to that, or docker:host"
	again := topology.LostVariable + "=1 pulumi up"
	if f.Last.Known { // this is Warren's own program, see LastDeployment
		elsewhere = "If the cluster runs on another machine, run this there, or set docker:host to its engine"
		again = fmt.Sprintf("make up STACK=%s LOST=1", cluster.Stack)
	}
	problem := fmt.Sprintf("the Docker engine at %s does not have the network that Pulumi made for cluster %s. "+
		"%s", docker.DaemonHost(), cluster.Stack, elsewhere)
	if len(f.resources) == 0 && !f.lost {
		problem += fmt.Sprintf(". If everything of the cluster was deleted, run `%s`, which makes a new cluster "+
			"without messages", again)
	}
	return errors.New(problem)
}
