package component

import (
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/plan"
	"warren/topology"
)

// What all containers have in common.

var (
	// lowShares is the CPU weight of jobs and of the monitoring; a node's is Docker's default, 1024. The
	// command-line tools of a job, each an Erlang VM, run when a node comes back and all nodes are busy. The low
	// weight slows them down rather than the other nodes' confirms.
	lowShares = pulumi.Int(256)
	// stopGrace is how long a container may take to stop if its program ends at once when it is told to. Most
	// of it is for a busy machine.
	stopGrace = seconds(20 * time.Second)
)

// labels are the labels of a container, a volume or a network.
type labels map[string]pulumi.StringInput

// labelled returns the labels that say which stack something belongs to and who made it, with its role, its
// generation and others, sorted by key. An empty role or generation is left out. Whatever is lost, and each
// job that has work to do, gets another generation, for which Pulumi creates it again.
func (at *dockerHost) labelled(
	role, generation string, others labels,
) iter.Seq2[pulumi.String, pulumi.StringInput] {
	all := labels{
		topology.LabelStack: pulumi.String(at.Topology.Stack), topology.LabelOwner: pulumi.String(at.Owner),
	}
	if role != "" {
		all[topology.LabelRole] = pulumi.String(role)
	}
	if generation != "" {
		all[topology.LabelGeneration] = pulumi.String(generation)
	}
	maps.Copy(all, others)
	return func(yield func(pulumi.String, pulumi.StringInput) bool) {
		for _, key := range slices.Sorted(maps.Keys(all)) {
			if !yield(pulumi.String(key), all[key]) {
				return
			}
		}
	}
}

// containerLabels is labelled for a container.
func (at *dockerHost) containerLabels(role, generation string, others labels) docker.ContainerLabelArray {
	var array docker.ContainerLabelArray
	for key, value := range at.labelled(role, generation, others) {
		array = append(array, docker.ContainerLabelArgs{Label: key, Value: value})
	}
	return array
}

// attach attaches a container to the stack's network under a host name.
func attach(network pulumi.StringInput, host string) docker.ContainerNetworksAdvancedArray {
	return docker.ContainerNetworksAdvancedArray{docker.ContainerNetworksAdvancedArgs{
		Name:    network,
		Aliases: pulumi.ToStringArray([]string{host}),
	}}
}

// publish makes a container's port reachable at its host's address, or the stack's bind address.
func publish(cluster *topology.Cluster, host string, inside, outside int) docker.ContainerPortArgs {
	return docker.ContainerPortArgs{
		Internal: pulumi.Int(inside),
		External: pulumi.Int(outside),
		Ip:       pulumi.String(cluster.PublishAddress(host)),
	}
}

// publishAll makes ports of a container reachable.
func publishAll(
	cluster *topology.Cluster, host string, ports []topology.PublishedPort,
) docker.ContainerPortArray {
	var array docker.ContainerPortArray
	for _, p := range ports {
		array = append(array, publish(cluster, host, p.Inside, p.Outside))
	}
	return array
}

// file is a file that everybody can read.
func file(path, content string) docker.ContainerUploadArgs {
	return docker.ContainerUploadArgs{
		File:        pulumi.String(path),
		Permissions: pulumi.String("0444"),
		Content:     pulumi.String(content),
	}
}

// script is a file that everybody can execute.
func script(path, content string) docker.ContainerUploadArgs {
	f := file(path, content)
	f.Permissions = pulumi.String("0555")
	return f
}

// agentFile is the agent.
func (at *dockerHost) agentFile() docker.ContainerUploadArgs {
	agent := at.Agents[at.host]
	return sourceFile(topology.AgentPath, "0555", agent.Source, agent.Hash)
}

// sourceFile is a file that the provider reads from its source, which keeps it out of Pulumi's state.
func sourceFile(path, permissions, source, hash string) docker.ContainerUploadArgs {
	return docker.ContainerUploadArgs{
		File:        pulumi.String(path),
		Permissions: pulumi.String(permissions),
		Source:      pulumi.String(source),
		SourceHash:  pulumi.String(hash),
	}
}

// pluginFiles are the plugins that do not come with RabbitMQ, wherever it may look for them.
func pluginFiles(cluster *topology.Cluster) docker.ContainerUploadArray {
	var files docker.ContainerUploadArray
	for _, f := range cluster.PluginFiles {
		for _, folder := range topology.PluginFolders {
			files = append(files, sourceFile(folder+"/"+filepath.Base(f.Path), "0444", f.Path, f.Hash))
		}
	}
	return files
}

// ownFiles are the operator's own files.
func ownFiles(cluster *topology.Cluster) docker.ContainerUploadArray {
	var files docker.ContainerUploadArray
	for _, path := range slices.Sorted(maps.Keys(cluster.Files)) {
		files = append(files, serverFile(path, cluster.Files[path]))
	}
	return files
}

// desiredEnvironment tells an agent what is desired, and how to log.
func desiredEnvironment(cluster *topology.Cluster, desired plan.Desired, more ...string) pulumi.StringArray {
	desired.Stack = cluster.Stack
	text, err := json.Marshal(desired)
	if err != nil {
		panic("component: " + err.Error()) // a Desired has nothing that JSON has not
	}
	if format := cluster.LogFormat; format != topology.LogText {
		// Images set RABBITMQ_LOGS=-, with which RabbitMQ logs text, whatever its configuration says.
		more = append(more, topology.LogFormatVariable, string(format), "RABBITMQ_LOGS", "")
	}
	return environment(append([]string{topology.DesiredVariable, string(text)}, more...)...)
}

// secretFile is a file that only root can read. `docker inspect` does not show it, and Pulumi's state has
// it encrypted.
func secretFile(path, content string) docker.ContainerUploadArgs {
	return docker.ContainerUploadArgs{
		File:        pulumi.String(path),
		Permissions: pulumi.String("0400"),
		Content:     pulumi.ToSecret(content).(pulumi.StringOutput),
	}
}

// serverFile is a secret file that everybody in the container can read, because its server does not run as
// root. Settings are such files, because an operator's own may have passwords.
func serverFile(path, content string) docker.ContainerUploadArgs {
	f := secretFile(path, content)
	f.Permissions = pulumi.String("0444")
	return f
}

// duration writes d as the Docker provider reads it back, so that a refresh finds no difference.
func duration(d time.Duration) pulumi.String { return pulumi.String(d.String()) }

func seconds(d time.Duration) pulumi.Int { return pulumi.Int(int(d.Seconds())) }

// mebibytes writes a size in bytes as the provider takes sizes. 0 is no limit, which the provider takes as
// nil.
func mebibytes(bytes int64) pulumi.IntPtrInput {
	if bytes == 0 {
		return nil
	}
	return pulumi.Int(int(bytes >> 20))
}

// environment returns variables, given as pairs of name and value, as Docker takes them.
func environment(pairs ...string) pulumi.StringArray {
	var env pulumi.StringArray
	for i := 0; i < len(pairs); i += 2 {
		env = append(env, pulumi.String(pairs[i]+"="+pairs[i+1]))
	}
	return env
}

// serverCapabilities are the Linux capabilities of a container whose first process begins as root: it gives
// files to the user that the server runs as and becomes that user, as rabbitmqctl does when root runs it.
// CAP_KILL lets HAProxy's master, and an operator who enters the container as root, end a process.
func serverCapabilities() docker.ContainerCapabilitiesArgs {
	return only("CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_KILL", "CAP_SETGID", "CAP_SETUID")
}

// keepalivedCapabilities are those of keepalived, which runs as root. It changes addresses of interfaces, and
// sends packets of a protocol of its own. It sets the groups of each check that it starts, and ends one that
// hangs.
func keepalivedCapabilities() docker.ContainerCapabilitiesArgs {
	return only("CAP_KILL", "CAP_NET_ADMIN", "CAP_NET_BROADCAST", "CAP_NET_RAW", "CAP_SETGID", "CAP_SETUID")
}

// noCapabilities are those of what runs as nobody.
func noCapabilities() docker.ContainerCapabilitiesArgs {
	return docker.ContainerCapabilitiesArgs{Drops: pulumi.ToStringArray([]string{"ALL"})}
}

// only are some capabilities, and none of those that Docker gives every container.
func only(names ...string) docker.ContainerCapabilitiesArgs {
	capabilities := noCapabilities()
	capabilities.Adds = pulumi.ToStringArray(names)
	return capabilities
}

// listening is a health check: some process in the container listens on a port. It works in images that have
// neither bash nor curl, opens no connection that would be logged, and starts nothing but grep.
func listening(port int) *docker.ContainerHealthcheckArgs {
	socket := fmt.Sprintf(":%04X [0-9A-F]*:0000 0A", port) // 0A is the state LISTEN
	return healthcheck(5*time.Second, 5*time.Second, 3, "grep", "-qs", socket, "/proc/net/tcp", "/proc/net/tcp6")
}

// healthcheck is a health check that runs a command without a shell.
func healthcheck(
	interval, timeout time.Duration, retries int, command ...string,
) *docker.ContainerHealthcheckArgs {
	return &docker.ContainerHealthcheckArgs{
		Tests:    pulumi.ToStringArray(append([]string{"CMD"}, command...)),
		Interval: duration(interval),
		Timeout:  duration(timeout),
		Retries:  pulumi.Int(retries),
	}
}
