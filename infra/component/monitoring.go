package component

import (
	"cmp"
	_ "embed"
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

// Monitoring contains the Prometheus, Alertmanager and optional Grafana on one host. A change to the scrape
// targets, the alerts or the password only replaces these containers. Their data is stored in volumes, and
// is kept.
type Monitoring struct {
	pulumi.ResourceState

	// Prometheus, Alertmanager and Grafana are the containers. Grafana is nil unless a Grafana image is
	// configured.
	Prometheus   *docker.Container
	Alertmanager *docker.Container
	Grafana      *docker.Container

	// monitor describes the monitoring of this host in the topology.
	monitor topology.Monitor
	// ready resolves when all the containers accept connections.
	ready []pulumi.ResourceArrayOutput
}

// These are the data directories of Prometheus and Alertmanager. In the images, they are owned by the user
// "nobody".
const (
	prometheusData   = "/prometheus"
	alertmanagerData = "/alertmanager"
)

// These are the user and group IDs that the official images run as.
const (
	nobodyUser  = "65534:65534"
	grafanaUser = "472:0"
)

// grafanaData is the directory in which Grafana stores the changes that users make to dashboards.
const grafanaData = "/var/lib/grafana"

// grafanaScript gives Grafana the stack's password, and then runs the entry point of Grafana's image.
//
//go:embed serve-grafana.sh
var grafanaScript string

const (
	grafanaScriptPath = topology.UploadPath + "/serve-grafana"
	grafanaEntryPoint = "/run.sh"
)

// newMonitoring declares the monitoring containers of a host. They depend on the reconcile job, so that no
// alert fires while the stack is being created or destroyed.
func newMonitoring(
	ctx *pulumi.Context, h *dockerHost, monitor topology.Monitor, dependsOn pulumi.ResourceOption,
) (*Monitoring, error) {
	settings := h.Topology.Monitoring
	m := &Monitoring{monitor: monitor}
	err := ctx.RegisterComponentResource(topology.MonitoringType, h.name(monitor.Name("monitoring")), m,
		h.componentOpts...)
	if err != nil {
		return nil, err
	}
	// stack describes the stack as this host's Prometheus sees it. The configuration files are rendered from
	// it.
	stack := monitoring.FromHost(h.Topology.Outputs(topology.Secrets{}), monitor.Host)
	// webFiles returns the files that configure the web server of Prometheus or Alertmanager.
	webFiles := func(serviceHostName string) docker.ContainerUploadArray {
		files := docker.ContainerUploadArray{readableSecretFile(monitoring.WebPath,
			monitoring.WebConf(stack, h.Secrets))}
		if stack.TLS {
			files = append(files, readableSecretFile(monitoring.CertificatePath, h.TLS.Servers[serviceHostName]))
		}
		return files
	}
	clusterFiles, clusterPorts := alertmanagerCluster(h, monitor)
	m.Alertmanager, err = monitoringService{
		name: topology.AlertmanagerHost, role: topology.RoleAlertmanager,
		image: settings.AlertmanagerImage, memory: topology.AlertmanagerMemory, dataDir: alertmanagerData,
		containerPort: topology.AlertmanagerWebPort, hostPort: h.Topology.Ports.Alertmanager,
		extraPorts: clusterPorts,
		command:    monitoring.AlertmanagerCommand(monitor, alertmanagerData),
		uploads: append(slices.Concat(webFiles(topology.AlertmanagerHost), clusterFiles),
			alertmanagerFile(h.alertmanagerConf)),
	}.declare(ctx, h, m, dependsOn)
	if err != nil {
		return nil, err
	}
	// OwnRuleFile contains Warren's alert rules. The operator's rule files are added below, at
	// OperatorRulesPath.
	prometheusFiles := append(slices.Concat(webFiles(topology.PrometheusHost), authorityFile(h)),
		publicFile(monitoring.PrometheusPath, monitoring.PrometheusConf(stack)),
		publicFile(monitoring.RulesPath, monitoring.OwnRuleFile(stack)),
		passwordFile(h))
	for i, rules := range h.ruleFiles {
		prometheusFiles = append(prometheusFiles, publicFile(monitoring.OperatorRulesPath(i), rules))
	}
	m.Prometheus, err = monitoringService{
		name: topology.PrometheusHost, role: topology.RolePrometheus,
		image: settings.PrometheusImage, memory: settings.MemoryLimit.Bytes(), dataDir: prometheusData,
		containerPort: topology.PrometheusWebPort, hostPort: h.Topology.Ports.Prometheus,
		command: monitoring.PrometheusCommand(monitor, prometheusData), uploads: prometheusFiles,
	}.declare(ctx, h, m, dependsOn)
	if err != nil {
		return nil, err
	}
	if monitor.HasGrafana() {
		m.Grafana, err = monitoringService{
			name: topology.GrafanaHost, role: topology.RoleGrafana, user: grafanaUser,
			image: settings.GrafanaImage, memory: topology.GrafanaMemory, dataDir: grafanaData,
			containerPort: topology.GrafanaWebPort, hostPort: h.Topology.Ports.Grafana,
			command:     []string{"sh", grafanaScriptPath, grafanaData, monitoring.PasswordPath, grafanaEntryPoint},
			environment: monitoring.GrafanaEnvironment(h.Topology, stack),
			uploads:     grafanaUploads(h, stack),
		}.declare(ctx, h, m, dependsOn)
		if err != nil {
			return nil, err
		}
	}
	return m, ctx.RegisterResourceOutputs(m, pulumi.Map{
		"prometheus": m.Prometheus.Name, "alertmanager": m.Alertmanager.Name,
	})
}

// alertmanagerCluster returns the files and ports that an Alertmanager needs to reach its peers, if it has
// any. With TLS the peers only use TCP. Without TLS they also use UDP.
func alertmanagerCluster(
	h *dockerHost, monitor topology.Monitor,
) (docker.ContainerUploadArray, docker.ContainerPortArray) {
	if len(monitor.Peers()) == 0 {
		return nil, nil
	}
	tcp := publishPort(h.Topology, h.host, topology.AlertmanagerClusterPort, topology.AlertmanagerClusterPort)
	if !h.Topology.HasTLS() {
		udp := tcp
		udp.Protocol = pulumi.String("udp")
		return nil, docker.ContainerPortArray{tcp, udp}
	}
	return docker.ContainerUploadArray{
		publicFile(monitoring.ClusterTLSPath, monitoring.ClusterTLSConf()),
		publicFile(monitoring.PeerAuthorityPath, h.TLS.InterNodeAuthority),
		readableSecretFile(monitoring.PeerCertificatePath, h.TLS.InterNode[topology.AlertmanagerHost]),
	}, docker.ContainerPortArray{tcp}
}

// readRuleFiles returns the contents of the operator's rule files, whose paths are relative to the project's
// directory. The error lists every file that cannot be read.
func readRuleFiles(projectDir string, cluster *topology.Cluster) ([]string, error) {
	var contents []string
	var problems topology.Problems
	for i, name := range cluster.Monitoring.RuleFiles {
		if !filepath.IsAbs(name) {
			name = filepath.Join(projectDir, name)
		}
		content, err := os.ReadFile(name)
		if err != nil {
			problems.Add(fmt.Sprintf("monitoring.ruleFiles[%d]", i), fmt.Sprintf("cannot be read (%v)", err),
				"specify its path relative to the project's directory")
		}
		contents = append(contents, string(content))
	}
	return contents, problems.Err()
}

// alertmanagerFile returns the upload of Alertmanager's configuration. The file is secret if it contains
// the operator's receivers.
func alertmanagerFile(conf string) docker.ContainerUploadArgs {
	if conf == "" {
		return publicFile(monitoring.AlertmanagerPath, monitoring.DefaultAlertmanagerConf())
	}
	return readableSecretFile(monitoring.AlertmanagerPath, conf)
}

// grafanaUploads returns the files that Grafana needs.
func grafanaUploads(h *dockerHost, stack monitoring.Stack) docker.ContainerUploadArray {
	uploads := append(authorityFile(h), passwordFile(h), scriptFile(grafanaScriptPath, grafanaScript))
	if stack.TLS {
		uploads = append(uploads,
			readableSecretFile(monitoring.CertificatePath, h.TLS.Servers[topology.GrafanaHost]))
	}
	files := monitoring.GrafanaFiles(stack)
	for _, path := range slices.Sorted(maps.Keys(files)) {
		uploads = append(uploads, publicFile(path, files[path]))
	}
	return uploads
}

// passwordFile returns the upload of the password that protects all monitoring pages.
func passwordFile(h *dockerHost) docker.ContainerUploadArgs {
	return readableSecretFile(monitoring.PasswordPath, h.Secrets.StatsPassword)
}

// authorityFile returns the upload of the CA certificate with which Prometheus verifies its targets. It
// returns nil if the stack does not use TLS.
func authorityFile(h *dockerHost) docker.ContainerUploadArray {
	if !h.Topology.HasTLS() {
		return nil
	}
	return docker.ContainerUploadArray{publicFile(monitoring.AuthorityPath, h.TLS.Authority)}
}

// monitoringService contains the properties in which Prometheus, Alertmanager and Grafana differ.
type monitoringService struct {
	// name is the service's host name, role is the value of its role label, and image is its image reference.
	name, role, image string
	// user is the user that the container runs as. The default is nobodyUser.
	user string
	// memory is the container's memory limit in bytes.
	memory int64
	// dataDir is the directory in which the service stores its data.
	dataDir string
	// containerPort and hostPort are the service's port inside the container and on the host.
	containerPort, hostPort int
	// extraPorts lists further ports to publish.
	extraPorts docker.ContainerPortArray
	// command and environment may be empty, in which case the image's defaults apply.
	command, environment []string
	// uploads lists the files that are copied into the container.
	uploads docker.ContainerUploadArray
}

// declare declares the service's image, volume and container.
func (s monitoringService) declare(
	ctx *pulumi.Context, h *dockerHost, m *Monitoring, dependsOn pulumi.ResourceOption,
) (*docker.Container, error) {
	cluster := h.Topology
	parent := pulumi.Parent(m)
	name := h.name(m.monitor.Name(s.name))
	containerName := m.monitor.ContainerName(s.name)
	image, err := h.newImage(ctx, name+"-image", s.image, s.role, parent)
	if err != nil {
		return nil, err
	}
	volume, err := h.newVolume(ctx, name+topology.VolumeSuffix,
		topology.MonitoringVolumeName(containerName), s.role, nil, parent)
	if err != nil {
		return nil, err
	}
	container, err := h.newContainer(ctx, name, &docker.ContainerArgs{
		Name:     pulumi.String(containerName),
		Image:    image,
		Hostname: pulumi.String(s.name),
		User:     pulumi.String(cmp.Or(s.user, nobodyUser)),
		// The first word of the command is the entry point, and the remaining words are its arguments.
		Entrypoints: pulumi.ToStringArray(s.command[:min(1, len(s.command))]),
		Command:     pulumi.ToStringArray(s.command[min(1, len(s.command)):]),
		Envs:        environment(s.environment...),
		Uploads:     s.uploads,
		Volumes: docker.ContainerVolumeArray{docker.ContainerVolumeArgs{
			VolumeName: volume.Name, ContainerPath: pulumi.String(s.dataDir),
		}},
		Ports:            append(s.extraPorts, publishPort(cluster, h.host, s.containerPort, s.hostPort)),
		NetworksAdvanced: attachToNetwork(h.network.Name, s.name),
		Healthcheck:      listeningHealthcheck(s.containerPort),
		Memory:           mebibytes(s.memory),
		CpuShares:        lowCPUShares,
		Restart:          pulumi.String("unless-stopped"),
		StopSignal:       pulumi.String("SIGTERM"),
		StopTimeout:      stopGrace,
		Capabilities:     noCapabilities(),
		// The generation label changes if the container was lost, which makes Pulumi replace it.
		Labels: h.containerLabels(s.role, h.Live.Generation(h.host, containerName), nil),
	}, nil, parent, dependsOn)
	if err != nil {
		return nil, err
	}
	m.ready = append(m.ready,
		h.await(ctx, container, goal{container: containerName, failure: s.name + " did not start."}))
	return container, nil
}
