// Package preflight looks for what would make a deployment fail halfway, before anything is touched.
package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"

	"warren/agent/plan"
	"warren/internal/engine"
	"warren/topology"
)

const (
	// engineTimeout bounds the questions to the engine. The engine may have to ask a registry far away.
	engineTimeout = 20 * time.Second
	// idleNodeMemory is what a node without a memory limit takes when it is idle.
	idleNodeMemory = 256 << 20
	// nodeDisk is what a node takes on the disk before the first message: logs, metadata, preallocated
	// journals.
	nodeDisk = 128 << 20
)

// Error lists everything on the machine that would make a deployment fail.
type Error struct {
	// Problems say what is wrong and what to do about it.
	Problems []string
}

// Error lists the problems, one per line.
func (e *Error) Error() string {
	return "the stack can't be deployed here:\n  - " + strings.Join(e.Problems, "\n  - ")
}

// Check looks for what would make a deployment of the cluster fail halfway, and reports all of it at once as
// an *Error: memory, disk, images, ports, names and open files that are missing, hosts that do not reach each
// other, and what the planner refuses by what was found. It changes nothing.
func Check(
	ctx context.Context, docker engine.Group, cluster *topology.Cluster, found *LiveState,
	desired plan.Desired,
) error {
	patient := ctx // the trial of ports has a limit of its own
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	answers, err := askAll(ctx, docker)
	if err != nil {
		return err
	}
	problems, err := problemsOf(ctx, answers, cluster)
	if err != nil {
		return err
	}
	problems = append(problems, reachProblems(patient, answers, cluster)...)
	problems = append(problems, found.Problems(cluster, desired)...)
	if len(problems) > 0 {
		return &Error{problems}
	}
	return nil
}

func memoryProblems(info system.Info, cluster *topology.Cluster, host string) []string {
	perNode := max(cluster.MemoryLimit.Bytes(), idleNodeMemory)
	nodes, balancer := nodesOn(cluster, host), slices.Contains(cluster.LoadBalancerHosts, host)
	need, what := int64(nodes)*perNode, fmt.Sprintf("%d nodes of %s", nodes, gibibytes(perNode))
	if nodes == 1 {
		what = "a node of " + gibibytes(perNode)
	}
	if balancer {
		need, what = need+cluster.LoadBalancerMemory(), what+" and the load balancer"
	}
	if cluster.HasPrometheus() && host == cluster.MonitoringHost() {
		need, what = need+cluster.MonitoringMemory(), what+", with the monitoring,"
	}
	if info.MemTotal >= need {
		return nil
	}
	return []string{fmt.Sprintf("%s take %s of memory, but the machine has only %s: lower "+
		"warren:memoryLimit or warren:nodes", what, gibibytes(need), gibibytes(info.MemTotal))}
}

// freeDisk returns how many bytes are free where an engine keeps its volumes, and false if nobody can tell.
func freeDisk(ctx context.Context, docker *engine.Client, folder, image string) (int64, bool) {
	var fs syscall.Statfs_t
	if !docker.IsLocal() {
		free, err := docker.FreeDisk(ctx, image)
		return free, err == nil
	}
	if err := syscall.Statfs(folder, &fs); err != nil {
		return 0, false // the engine is in a virtual machine, as Docker Desktop's is
	}
	return int64(fs.Bavail) * fs.Bsize, true
}

func diskProblems(
	ctx context.Context, docker *engine.Client, info system.Info, cluster *topology.Cluster, host string,
) []string {
	need := cluster.DiskFreeLimit.Bytes() + int64(nodesOn(cluster, host))*nodeDisk
	free, known := freeDisk(ctx, docker, info.DockerRootDir, cluster.Image)
	if !known || free >= need {
		return nil
	}
	return []string{fmt.Sprintf("%s has %s of free disk space, but the stack needs %s. Its nodes take no "+
		"messages with less than warren:diskFreeLimit (%s): free some space, or lower that limit",
		info.DockerRootDir, gibibytes(free), gibibytes(need), gibibytes(cluster.DiskFreeLimit.Bytes()))}
}

func imageProblems(
	ctx context.Context, docker *engine.Client, cluster *topology.Cluster, host string,
) []string {
	var problems []string
	type configured struct{ key, reference string }
	images := []configured{{"warren:image", cluster.Image}}
	if slices.Contains(cluster.LoadBalancerHosts, host) {
		images = append(images, configured{"warren:haproxyImage", cluster.HAProxyImage})
		if cluster.VirtualAddress != "" {
			images = append(images, configured{"", topology.KeepalivedImage})
		}
	}
	if m := cluster.Monitoring; cluster.HasPrometheus() && host == cluster.MonitoringHost() {
		images = append(images, configured{"prometheusImage of warren:monitoring", m.PrometheusImage},
			configured{"alertmanagerImage of warren:monitoring", m.AlertmanagerImage})
		if m.GrafanaImage != "" {
			images = append(images, configured{"grafanaImage of warren:monitoring", m.GrafanaImage})
		}
	}
	for _, image := range images {
		_, err := docker.ImageInspect(ctx, image.reference)
		switch {
		case err == nil:
			continue
		case !cerrdefs.IsNotFound(err):
			problems = append(problems, fmt.Sprintf("the image %s can't be looked up: %v", image.reference, err))
			continue
		case strings.HasPrefix(image.reference, topology.ImagePrefix):
			problem := fmt.Sprintf("the image %s is not there: %s in Warren's folder", image.reference,
				topology.BuildHint(image.reference))
			if cluster.HasHosts() { // to which it copies the images
				problem = fmt.Sprintf("the image %s is not there: run `make images STACK=%s`", image.reference,
					cluster.Stack)
			}
			if image.key != "" {
				problem += ", or set " + image.key + " to another image"
			}
			problems = append(problems, problem)
			continue
		}
		_, err = docker.DistributionInspect(ctx, image.reference, client.DistributionInspectOptions{})
		// A registry that wants credentials may get them from the provider's configuration.
		if err != nil && !cerrdefs.IsUnauthorized(err) && !cerrdefs.IsPermissionDenied(err) {
			problems = append(problems, fmt.Sprintf("the image %s is neither here nor available from its registry "+
				"(%v): correct %s, or pull or build the image first", image.reference, err, image.key))
		}
	}
	return problems
}

func gibibytes(bytes int64) string { return fmt.Sprintf("%.1f GiB", float64(bytes)/(1<<30)) }
