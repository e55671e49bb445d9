package preflight

import (
	"context"
	"fmt"

	"warren/internal/engine"
	"warren/topology"
)

// openFileProblems finds engines that grant fewer open files than the nodes need for their connections. Their
// containers would not start, one after the other. This is tested only if the stack allows more connections
// than the default, because the test starts a container.
func openFileProblems(ctx context.Context, docker *engine.Client, cluster *topology.Cluster) []string {
	if cluster.ConnectionMax <= topology.DefaultConnectionMax {
		return nil
	}
	need := cluster.OpenFiles()
	granted, err := docker.OpenFiles(ctx, cluster.Image, need)
	if err != nil || granted >= need {
		return nil // what could not be tried out is nothing that would fail for certain
	}
	return []string{fmt.Sprintf("warren:connectionMax is %d. A node then needs %d open files, and the "+
		"Docker engine allows %d: write at most %d, or raise the engine's limit",
		cluster.ConnectionMax, need, granted, topology.MostConnections(granted))}
}
