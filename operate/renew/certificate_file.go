package renew

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"warren/internal/engine"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/monitoring"
)

// activateTimeout bounds the wait for a server to present its new certificate. It allows for a node whose
// inter-node certificate has expired. Such a node cannot be asked to reload its certificates, but does so
// by itself within two minutes.
const activateTimeout = 3 * time.Minute

// certificateFile is a file that contains a certificate and its key, together with the server that uses it.
type certificateFile struct {
	// name identifies the server in the results of a renewal. container is the name of the server's container,
	// and path is the location of the file in that container.
	name, container, path string
	// mode contains the file's permissions, as in [engine.File].
	mode int64
	// optional reports whether the file exists only in some stacks.
	optional bool
	// job is the name of the container that installs the file during a deployment, or empty if there is none.
	// jobPath is the location of the file's copy in that container.
	job, jobPath string
	// presentedChain returns the chain that the server presents to clients. It is nil if clients cannot see the
	// certificate.
	presentedChain func(context.Context) ([]*x509.Certificate, error)
	// reload makes the server reread the file. It is nil if the server does that by itself.
	reload func(context.Context) error
}

// certificateFiles returns all certificate files that a stack with TLS can have.
func certificateFiles(c *cluster.Cluster) []certificateFile {
	var all []certificateFile
	for _, node := range c.Nodes() {
		reload := func(ctx context.Context) error {
			return c.RabbitMQ().ReloadCertificates(ctx, node.NodeName)
		}
		all = append(all, certificateFile{
			name: node.Name, container: node.Container, path: topology.CertificatePath,
			job: node.JoinJob, jobPath: topology.UploadedCertificatePath, reload: reload,
			presentedChain: func(ctx context.Context) ([]*x509.Certificate,
				error) {
				return c.CertificateOf(ctx, node)
			},
		}, certificateFile{
			name: node.Name + ", between nodes", container: node.Container, path: topology.InterNodePath,
			job: node.JoinJob, jobPath: topology.UploadedInterNodePath, reload: reload, optional: true,
		})
	}
	shortName := func(container string) string { return strings.TrimPrefix(container, c.Outputs().Network+"-") }
	for _, balancer := range c.LoadBalancers() {
		all = append(all, certificateFile{
			name: shortName(balancer.Container), container: balancer.Container,
			path: topology.LoadBalancerCertificatePath, mode: 0o600,
			job: balancer.ConfigJob, jobPath: topology.UploadedCertificatePath,
			reload: func(ctx context.Context) error { return reloadHAProxy(ctx, c, balancer) },
			presentedChain: func(ctx context.Context) ([]*x509.Certificate, error) {
				return c.CertificateOfBalancer(ctx, balancer)
			},
		})
	}
	webServer := func(container, address string) certificateFile {
		return certificateFile{
			name: shortName(container), container: container, path: monitoring.CertificatePath,
			presentedChain: func(ctx context.Context) ([]*x509.Certificate, error) {
				parsed, err := url.Parse(address)
				if err != nil {
					return nil, err
				}
				return c.CertificateAt(ctx, parsed.Host)
			},
		}
	}
	for _, m := range c.Outputs().Monitors() {
		all = append(all, webServer(m.Prometheus, m.PrometheusURL), webServer(m.Alertmanager, m.AlertmanagerURL),
			certificateFile{
				name: shortName(m.Alertmanager) + ", to its peer", container: m.Alertmanager,
				path: monitoring.PeerCertificatePath, optional: true,
			})
		if m.Grafana != "" {
			all = append(all, webServer(m.Grafana, m.GrafanaURL))
		}
	}
	return all
}

// activate makes a running server use wanted, the certificate in its file. changed reports whether the
// current renewal has replaced the file.
func (file certificateFile) activate(ctx context.Context, wanted *x509.Certificate, changed bool) error {
	mustReload := changed
	return wait.Within(ctx, activateTimeout, time.Second, "the server to use its certificate",
		func(ctx context.Context) error {
			if mustReload && file.reload != nil {
				if err := file.reload(ctx); err != nil {
					return err
				}
			}
			if file.presentedChain == nil {
				return nil
			}
			// If the server does not present the expected certificate, the next attempt reloads it. An earlier,
			// interrupted run may have replaced the file without reloading the server.
			mustReload = true
			chain, err := file.presentedChain(ctx)
			if err != nil {
				return err
			}
			if len(chain) == 0 || !chain[0].Equal(wanted) {
				return errors.New("it presents a different certificate")
			}
			return nil
		})
}

// reloadHAProxy loads the certificate in HAProxy's volume through the HAProxy runtime API. The HAProxy
// image has no client for that API, so the agent does it from a separate container.
func reloadHAProxy(ctx context.Context, c *cluster.Cluster, balancer topology.LoadBalancerOutput) error {
	docker := c.DockerOn(balancer.Host)
	haproxy, err := docker.Inspect(ctx, balancer.Container)
	if err != nil {
		return err
	}
	// balancer.ConfigJob names both the job that installs HAProxy's configuration and the volume that the job
	// shares with HAProxy. Copy the agent's executable from the job's container.
	agent, err := docker.ReadFile(ctx, balancer.ConfigJob, topology.AgentPath)
	// If the job's container has been pruned, copy the agent from a node on the same host instead.
	for _, node := range c.Nodes() {
		if err != nil && node.Host == balancer.Host {
			agent, err = docker.ReadFile(ctx, node.Container, topology.AgentPath)
		}
	}
	if err != nil {
		return wait.Abort(fmt.Errorf("no container on its host contains Warren's agent (%w): run `warren up`", err))
	}
	volume := mount.Mount{Type: mount.TypeVolume, Source: balancer.ConfigJob, Target: topology.LoadBalancerPath}
	result, err := docker.Run(ctx,
		&container.Config{
			Image: haproxy.Image, User: "root", Entrypoint: []string{topology.AgentPath, "certificate"},
		},
		&container.HostConfig{NetworkMode: network.NetworkNone, Mounts: []mount.Mount{volume}},
		engine.File{Path: topology.AgentPath, Content: string(agent), Mode: 0o555})
	if err != nil {
		return err
	}
	if result.ExitCode != 0 {
		return errors.New(result.Output())
	}
	return nil
}
