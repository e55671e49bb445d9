package preflight

import (
	"context"
	"errors"
	"fmt"

	"warren/internal/engine"
	"warren/topology"
)

// CheckName returns an error if the cluster of a state, which its owner identifies, has data on the engine
// under another name. The name is in those of the volumes. So Pulumi would make new ones, and delete the old
// ones with all messages.
func CheckName(ctx context.Context, docker engine.Group, cluster *topology.Cluster, owner string) error {
	for _, host := range docker {
		volumes, err := host.Volumes(ctx, engine.Labeled(topology.LabelOwner+"="+owner))
		if err != nil {
			return fmt.Errorf("list the volumes of cluster %s%s: %w", cluster.Stack, OnHost(host.Host), err)
		}
		for _, v := range volumes {
			if was := v.Labels[topology.LabelStack]; was != cluster.Stack {
				return errors.New(anotherName("cluster", was, cluster.Stack))
			}
		}
	}
	return nil
}

// anotherName says what another name would do to a cluster or a stack, and to give it back the one that it
// was deployed under.
func anotherName(what, was, now string) string {
	return fmt.Sprintf("this %s was deployed under the name %s, which is in the names of its containers and "+
		"volumes. As %s it would get new ones, and the old ones would be deleted with all messages: give it its "+
		"name back", what, was, now)
}
