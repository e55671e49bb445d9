package preflight

import (
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/moby/moby/api/types/volume"

	"warren/internal/datadir"
	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// DataDirectory describes the data directory of a node.
type DataDirectory struct {
	// Path is the directory on the node's host. Token is a random value that is stored with the data, so that
	// the current data can be told apart from older copies of it.
	Path, Token string
	// OwnDisk is true if the directory is on a different file system than Docker's volumes.
	OwnDisk bool
}

// DataRequest returns a request that describes where a node's data should be stored. The boolean reports
// whether the host has to be examined. It is false if no data directory is involved, which means that the
// node should keep its data in its volume and cannot have any data elsewhere.
func (s *LiveState) DataRequest(cluster *topology.Cluster, n topology.Node) (datadir.Request, bool) {
	// s.Last describes the last deployment.
	last := s.Last.Data[n.Name]
	r := datadir.Request{
		Volume: cluster.VolumeName(n), Directory: cluster.DataDirectoryOf(n),
		NewToken: s.dataDirectories[n.Name].Token, LastToken: last.Token,
	}
	r.HadOwnDisk = last.OwnDisk && last.Path == r.Directory && s.Last.NodeHosts[n.Name] == n.Host
	if r.Directory != "" {
		return r, true
	}
	// A move of the data starts by removing the node's container. If the container still exists, no move has
	// begun, and its label shows where the data is.
	if c, exists := s.Containers[ObjectKey{n.Host, cluster.ContainerName(n)}]; exists {
		return r, c.DataDirectory != ""
	}
	// Without a container, the data may be anywhere, unless the node has no volume either.
	return r, s.volumes[ObjectKey{n.Host, r.Volume}]
}

// DataDirectoryOf describes the data directory that a node will have after this deployment. The result is
// empty if the node has no data directory. DataDirectoryOf must be called after [Check].
func (s *LiveState) DataDirectoryOf(node topology.NodeOutput) DataDirectory {
	if s.IsUnreachable(node.Host) {
		return s.Last.Data[node.Name]
	}
	return s.dataDirectories[node.Name]
}

// adoptableVolumes returns a placeholder for each volume that is missing although the node's data directory
// is intact, for example after the loss of Docker's own disk. Such a node can adopt the data in its
// directory, and the placeholder keeps the planner from treating the node as empty.
func (s *LiveState) adoptableVolumes(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster,
) ([]volume.Volume, error) {
	var volumes []volume.Volume
	s.adoptable = map[ObjectKey]bool{}
	for _, n := range cluster.Nodes {
		r, _ := s.DataRequest(cluster, n)
		if r.Directory == "" || r.LastToken == "" || s.volumes[ObjectKey{n.Host, r.Volume}] ||
			s.IsUnreachable(n.Host) {
			continue
		}
		host := datadir.Host{Docker: docker.On(n.Host), Image: cluster.Image, Owner: s.Last.Owner}
		hasData, err := host.HasData(ctx, r.Directory, r.LastToken)
		if err != nil {
			return nil, fmt.Errorf("%w%s", err, OnHost(n.Host))
		}
		if hasData {
			s.adoptable[ObjectKey{n.Host, n.Name}] = true
			volumes = append(volumes, volume.Volume{
				Labels: map[string]string{topology.LabelRole: topology.RoleNode, topology.LabelNode: n.Name},
			})
		}
	}
	return volumes, nil
}

// directoryProblems returns a problem for each node whose data cannot be placed where the settings require.
// It adds warnings to the report for placements that are allowed but suspicious.
func (s *LiveState) directoryProblems(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, owner string, report *Report,
) []string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var placements []*placement
	for _, n := range cluster.Nodes {
		if r, needed := s.DataRequest(cluster, n); needed && !s.IsUnreachable(n.Host) {
			placements = append(placements, &placement{node: n, request: r})
		}
	}
	_ = parallel.Each(placements, func(p *placement) error { // Each placement records its own error.
		host := datadir.Host{Docker: docker.On(p.node.Host), Image: cluster.Image, Owner: owner}
		p.plan, p.err = host.Plan(ctx, p.request)
		return nil
	})
	s.dataDirectories = map[string]DataDirectory{}
	for _, p := range placements {
		if p.request.Directory != "" {
			s.dataDirectories[p.node.Name] = DataDirectory{
				Path: p.request.Directory, Token: p.plan.Token, OwnDisk: !p.plan.SharesDockerDisk,
			}
		}
	}
	problems, warnings := validatePlacements(cluster, placements)
	report.Warnings = slices.Concat(report.Warnings, warnings, s.abandonedDirectories(cluster))
	return problems
}

// placement describes what a deployment would do with a node's data. request says where the data should be,
// and plan says how to get it there. If that is not possible, err is the reason.
type placement struct {
	node    topology.Node
	request datadir.Request
	plan    datadir.Plan
	err     error
}

// validatePlacements returns a problem for each placement that is impossible or does not fit on the disk.
// It returns a warning for each move to a directory that is on the same file system as Docker's volumes.
func validatePlacements(cluster *topology.Cluster, placements []*placement) (problems, warnings []string) {
	// incoming contains the number of bytes that are moved on each host. One total per host is enough, because
	// all nodes of a host move their data to the same disk.
	incoming := map[string]int64{}
	for _, p := range placements {
		incoming[p.node.Host] += p.plan.Bytes
	}
	for _, p := range placements {
		host := p.node.Host
		destination := "Docker's disk"
		if p.request.Directory != "" {
			destination = path.Dir(p.request.Directory)
		}
		need := neededDisk(cluster, host) + incoming[host]
		switch {
		case p.err != nil:
			problems = append(problems, fmt.Sprintf("%s%s: %v", p.node.Name, OnHost(host), p.err))
		case p.request.Directory == "" && p.plan.Action == datadir.Keep:
			// machine.diskProblems checks this case.
		case p.plan.Free < need:
			problems = append(problems, diskProblem(cluster, destination+OnHost(host), p.plan.Free, need))
		case p.plan.Action == datadir.Move && p.plan.SharesDockerDisk:
			warnings = append(warnings, fmt.Sprintf("%s%s is on the same file system as Docker's volumes. If "+
				"a separate disk should be mounted there, mount it first", destination, OnHost(host)))
		}
	}
	// Nodes on the same host can produce identical messages.
	return slices.Compact(problems), slices.Compact(warnings)
}

// abandonedDirectories returns a warning for each data directory whose node is removed from its host.
func (s *LiveState) abandonedDirectories(cluster *topology.Cluster) []string {
	var warnings []string
	for _, name := range s.Last.Nodes {
		host := s.Last.NodeHosts[name]
		directory := s.Containers[ObjectKey{host, cluster.ContainerName(topology.Node{Name: name})}].DataDirectory
		stays := slices.ContainsFunc(cluster.Nodes, func(n topology.Node) bool {
			return n.Name == name && n.Host == host
		})
		if directory != "" && !stays {
			warnings = append(warnings, fmt.Sprintf("%s leaves its directory %s%s behind. Delete that directory "+
				"after this deployment has succeeded", name, directory, OnHost(host)))
		}
	}
	return warnings
}
