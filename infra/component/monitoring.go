package component

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/topology"
	"warren/topology/monitoring"
)

// Monitoring is the Prometheus and the Alertmanager on one host. A change of what they read, of alerts or
// of the password replaces their containers and nothing else; their data are in volumes.
type Monitoring struct {
	pulumi.ResourceState

	// Prometheus, Alertmanager and Grafana are the containers. Grafana is nil unless the topology has an image.
	Prometheus   *docker.Container
	Alertmanager *docker.Container
	Grafana      *docker.Container

	monitor topology.Monitor
	// ready is fulfilled when all of them listen.
	ready []pulumi.ResourceArrayOutput
}

// Folders in which Prometheus and Alertmanager keep their data. They belong to nobody in the images.
const (
	prometheusData   = "/prometheus"
	alertmanagerData = "/alertmanager"
)

// Users that they run as in their official images: user and group.
const (
	nobody      = "65534:65534"
	grafanaUser = "472:0"
)

// grafanaData is where Grafana keeps what people have made of its dashboards.
const grafanaData = "/var/lib/grafana"

// newMonitoring declares a monitor. It comes after the reconcile job, so that no alert fires while the stack
// is being created or destroyed.
func newMonitoring(
	ctx *pulumi.Context, at *dockerHost, monitor topology.Monitor, turn pulumi.ResourceOption,
) (*Monitoring, error) {
	settings := at.Topology.Monitoring
	m := &Monitoring{monitor: monitor}
	err := ctx.RegisterComponentResource(MonitoringType, at.name(monitor.Name("monitoring")), m, at.component...)
	if err != nil {
		return nil, err
	}
	stack := monitoring.From(at.Topology.Outputs(topology.Secrets{}), monitor.Host)
	// web are the files that both have for their pages.
	web := func(host string) docker.ContainerUploadArray {
		files := docker.ContainerUploadArray{serverFile(monitoring.WebPath, monitoring.WebConf(stack, at.Secrets))}
		if stack.TLS {
			files = append(files, serverFile(monitoring.CertificatePath, at.TLS.Servers[host]))
		}
		return files
	}
	clusterFiles, clusterPorts := alertmanagerCluster(at, monitor)
	m.Alertmanager, err = watcher{
		part: topology.AlertmanagerHost, role: topology.RoleAlertmanager,
		image: settings.AlertmanagerImage, memory: topology.AlertmanagerMemory, data: alertmanagerData,
		inside: topology.AlertmanagerWebPort, outside: at.Topology.Ports.Alertmanager, morePorts: clusterPorts,
		command: monitoring.AlertmanagerCommand(monitor, alertmanagerData),
		uploads: append(slices.Concat(web(topology.AlertmanagerHost), clusterFiles),
			alertmanagerFile(at.alertmanagerConf)),
	}.declare(ctx, at, m, turn)
	if err != nil {
		return nil, err
	}
	prometheusFiles := append(slices.Concat(web(topology.PrometheusHost), authorityFile(at)),
		file(monitoring.PrometheusPath, monitoring.PrometheusConf(stack)),
		file(monitoring.RulesPath, monitoring.OwnRuleFile(stack)),
		passwordFile(at))
	for i, rules := range at.ruleFiles {
		prometheusFiles = append(prometheusFiles, file(monitoring.OwnRulesPath(i), rules))
	}
	m.Prometheus, err = watcher{
		part: topology.PrometheusHost, role: topology.RolePrometheus,
		image: settings.PrometheusImage, memory: settings.MemoryLimit.Bytes(), data: prometheusData,
		inside: topology.PrometheusWebPort, outside: at.Topology.Ports.Prometheus,
		command: monitoring.PrometheusCommand(monitor, prometheusData), uploads: prometheusFiles,
	}.declare(ctx, at, m, turn)
	if err != nil {
		return nil, err
	}
	if monitor.HasGrafana() {
		m.Grafana, err = watcher{
			part: topology.GrafanaHost, role: topology.RoleGrafana, user: grafanaUser,
			image: settings.GrafanaImage, memory: topology.GrafanaMemory, data: grafanaData,
			inside: topology.GrafanaWebPort, outside: at.Topology.Ports.Grafana,
			environment: monitoring.GrafanaEnvironment(at.Topology, stack),
			uploads:     grafanaUploads(at, stack),
		}.declare(ctx, at, m, turn)
		if err != nil {
			return nil, err
		}
	}
	return m, ctx.RegisterResourceOutputs(m, pulumi.Map{
		"prometheus": m.Prometheus.Name, "alertmanager": m.Alertmanager.Name,
	})
}

// alertmanagerCluster returns the files and the ports with which an Alertmanager reaches its peers, if it has
// any. With TLS they only use TCP, and without it they use UDP as well.
func alertmanagerCluster(
	at *dockerHost, monitor topology.Monitor,
) (docker.ContainerUploadArray, docker.ContainerPortArray) {
	if len(monitor.Peers()) == 0 {
		return nil, nil
	}
	tcp := publish(at.Topology, at.host, topology.AlertmanagerClusterPort, topology.AlertmanagerClusterPort)
	if !at.Topology.HasTLS() {
		udp := tcp
		udp.Protocol = pulumi.String("udp")
		return nil, docker.ContainerPortArray{tcp, udp}
	}
	return docker.ContainerUploadArray{
		file(monitoring.ClusterTLSPath, monitoring.ClusterTLSConf()),
		file(monitoring.PeerAuthorityPath, at.TLS.InterNodeAuthority),
		serverFile(monitoring.PeerCertificatePath, at.TLS.InterNode[topology.AlertmanagerHost]),
	}, docker.ContainerPortArray{tcp}
}

// readRuleFiles returns the contents of the operator's rule files, whose paths are relative to the project's
// directory. The error lists every file that cannot be read.
func readRuleFiles(project string, cluster *topology.Cluster) ([]string, error) {
	var contents []string
	var problems topology.Problems
	for i, name := range cluster.Monitoring.RuleFiles {
		if !filepath.IsAbs(name) {
			name = filepath.Join(project, name)
		}
		content, err := os.ReadFile(name)
		if err != nil {
			problems.Add(fmt.Sprintf("monitoring.ruleFiles[%d]", i), fmt.Sprintf("cannot be read (%v)", err),
				"write its path relative to the project's directory")
		}
		contents = append(contents, string(content))
	}
	return contents, problems.Err()
}

// alertmanagerFile is the configuration of Alertmanager. It is secret if it says who is told of alerts.
func alertmanagerFile(conf string) docker.ContainerUploadArgs {
	if conf == "" {
		return file(monitoring.AlertmanagerPath, monitoring.DefaultAlertmanagerConf())
	}
	return serverFile(monitoring.AlertmanagerPath, conf)
}

// grafanaUploads are the files of Grafana.
func grafanaUploads(at *dockerHost, stack monitoring.Stack) docker.ContainerUploadArray {
	uploads := append(docker.ContainerUploadArray{passwordFile(at)}, authorityFile(at)...)
	if stack.TLS {
		uploads = append(uploads,
			serverFile(monitoring.CertificatePath, at.TLS.Servers[topology.GrafanaHost]))
	}
	files := monitoring.GrafanaFiles(stack)
	for _, path := range slices.Sorted(maps.Keys(files)) {
		uploads = append(uploads, file(path, files[path]))
	}
	return uploads
}

// passwordFile is the password of all pages.
func passwordFile(at *dockerHost) docker.ContainerUploadArgs {
	return serverFile(monitoring.PasswordPath, at.Secrets.StatsPassword)
}

// authorityFile is the certificate by which Prometheus recognises what it reads, if the stack has TLS.
func authorityFile(at *dockerHost) docker.ContainerUploadArray {
	if !at.Topology.HasTLS() {
		return nil
	}
	return docker.ContainerUploadArray{file(monitoring.AuthorityPath, at.TLS.Authority)}
}

// watcher is what Prometheus, Alertmanager and Grafana differ in.
type watcher struct {
	part, role, image string
	// user is who it runs as. Default nobody.
	user   string
	memory int64
	// data is the folder in which it keeps its data.
	data string
	// inside and outside are its port in the container and on the host.
	inside, outside int
	morePorts       docker.ContainerPortArray
	// command and environment may be empty, for those of the image.
	command, environment []string
	uploads              docker.ContainerUploadArray
}

// declare declares its image, its volume and its container.
func (w watcher) declare(
	ctx *pulumi.Context, at *dockerHost, m *Monitoring, turn pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster, inside := at.Topology, pulumi.Parent(m)
	name, containerName := at.name(m.monitor.Name(w.part)), m.monitor.ContainerName(w.part)
	image, err := at.newImage(ctx, name+"-image", w.image, w.role, inside)
	if err != nil {
		return nil, err
	}
	volume, err := at.newVolume(ctx, name+topology.VolumeSuffix,
		topology.MonitoringVolumeName(containerName), w.role, nil, inside)
	if err != nil {
		return nil, err
	}
	container, err := at.newContainer(ctx, name, &docker.ContainerArgs{
		Name:        pulumi.String(containerName),
		Image:       image,
		Hostname:    pulumi.String(w.part),
		User:        pulumi.String(cmp.Or(w.user, nobody)),
		Entrypoints: pulumi.ToStringArray(w.command[:min(1, len(w.command))]),
		Command:     pulumi.ToStringArray(w.command[min(1, len(w.command)):]),
		Envs:        environment(w.environment...),
		Uploads:     w.uploads,
		Volumes: docker.ContainerVolumeArray{docker.ContainerVolumeArgs{
			VolumeName: volume.Name, ContainerPath: pulumi.String(w.data),
		}},
		Ports:            append(w.morePorts, publish(cluster, at.host, w.inside, w.outside)),
		NetworksAdvanced: attach(at.network.Name, w.part),
		Healthcheck:      listening(w.inside),
		Memory:           mebibytes(w.memory),
		MemorySwap:       mebibytes(w.memory),
		CpuShares:        lowShares,
		Restart:          pulumi.String("unless-stopped"),
		StopSignal:       pulumi.String("SIGTERM"),
		StopTimeout:      stopGrace,
		Capabilities:     noCapabilities(),
		Labels:           at.containerLabels(w.role, at.Found.Generation(at.host, containerName), nil),
	}, nil, inside, turn)
	if err != nil {
		return nil, err
	}
	m.ready = append(m.ready,
		at.await(ctx, container, goal{container: containerName, failure: w.part + " did not start."}))
	return container, nil
}
