package component

import (
	"fmt"
	"slices"
	"time"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/render"
)

// certificates contains a cluster's PEM-encoded certificates. All fields are empty if TLS is off.
type certificates struct {
	// Authority is the CA certificate that clients use to verify the cluster.
	Authority string
	// Servers maps the host names of the nodes, the load balancer and the monitoring services to their private
	// key, certificate and intermediate certificates. In this file, a host name is the name of a container,
	// such as rabbit1, and not the name of an entry of warren:hosts.
	Servers map[string]string
	// InterNode maps host names to the keys and certificates with which nodes and CLI tools authenticate each
	// other. InterNodeAuthority is the certificate of the CA that issued them. They are unused if inter-node
	// traffic is not encrypted.
	InterNode          map[string]string
	InterNodeAuthority string
}

// prepareCertificates sets the cluster's certificates. Clients are shown the operator's own certificate if
// one is configured. All other certificates are issued by a CA that is stored in the state.
func (d *deployment) prepareCertificates(ctx *pulumi.Context, now time.Time) error {
	cluster := d.Topology
	operatorCertificate := d.args.Certificate
	if !cluster.HasTLS() {
		return nil
	}
	d.TLS = certificates{Servers: map[string]string{}, InterNode: map[string]string{}}
	if !operatorCertificate.IsSet() || cluster.TLSInterNode {
		if err := d.issueCertificates(ctx, now); err != nil {
			return err
		}
	}
	if !operatorCertificate.IsSet() {
		return nil
	}
	d.TLS.Authority = operatorCertificate.Authority
	for _, host := range serverHostNames(cluster) {
		d.TLS.Servers[host] = operatorCertificate.Pair().PEM()
	}
	chain, err := certificate.Parse(operatorCertificate.Certificate)
	if err != nil {
		return err
	}
	if now.After(certificate.WarningTime(chain)) {
		return ctx.Log.Warn(fmt.Sprintf("warren:%s expires on %s: renew it before then",
			certificate.CertificateSetting,
			rabbitmq.Expiry(chain).Format(time.DateOnly)), nil)
	}
	return nil
}

// issueCertificates issues all certificates from the CA that is stored in the state. The first deployment
// creates that CA.
func (d *deployment) issueCertificates(ctx *pulumi.Context, now time.Time) error {
	cluster := d.Topology
	// Create a CA on every run. The stash stores it only in the first deployment, and returns the stored CA
	// from then on.
	initial, err := certificate.NewAuthority(cluster.Stack, now)
	if err != nil {
		return err
	}
	stored, err := d.stashSecrets(ctx, topology.AuthorityResource,
		map[string]string{"key": initial.Key, "certificate": initial.Chain}, d.usesOwnAuthority())
	if err != nil {
		return err
	}
	storedPair := certificate.Pair{Chain: stored["certificate"], Key: stored["key"]}
	authority, err := certificate.ReadAuthority(storedPair)
	if err != nil {
		return err
	}
	authority.Lifetime = cluster.TLSLifetime.Value()
	d.TLS.Authority = stored["certificate"]
	d.TLS.InterNodeAuthority = stored["certificate"]

	var subjects []certificate.Subject
	for _, host := range serverHostNames(cluster) {
		subjects = append(subjects, certificate.Subject{Name: host, AltNames: cluster.CertificateNames(host)})
	}
	for _, host := range peerHostNames(cluster) {
		subjects = append(subjects, certificate.Subject{Name: host, AltNames: []string{host}, Peer: true})
	}
	for _, subject := range subjects {
		pair, err := authority.Issue(subject, cluster.TLSRenew, now)
		if err != nil {
			return err
		}
		if subject.Peer {
			d.TLS.InterNode[subject.Name] = pair.PEM()
		} else {
			d.TLS.Servers[subject.Name] = pair.PEM()
		}
	}
	return nil
}

// usesOwnAuthority reports whether clients or running nodes already trust a CA that Warren has generated for
// the stack.
func (d *deployment) usesOwnAuthority() bool {
	if len(d.Live.Containers) > 0 && certificate.IsAuthorityOf(d.Topology.Stack, d.Live.Last.CACertificate) {
		return true
	}
	return slices.ContainsFunc(d.Live.Observed.Nodes, func(n plan.Node) bool {
		return n.Running() && n.Distribution.Is(topology.DistributionTLS)
	})
}

// newTLSVolume declares the volume through which the join job passes certificates to its node. The job can
// be replaced while the node keeps running. The volume has the join job's role label, because a volume with
// the node role would be taken for a data volume. The result is nil if TLS is off.
func newTLSVolume(
	ctx *pulumi.Context, name string, args nodeArgs, opts ...pulumi.ResourceOption,
) (*docker.Volume, error) {
	if !args.Topology.HasTLS() {
		return nil, nil
	}
	return args.newVolume(ctx, name, args.Topology.TLSVolumeName(args.node), topology.RoleJoinJob, nil, opts...)
}

// tlsMount returns the mount for a node's TLS volume, or nil if volume is nil.
func tlsMount(volume *docker.Volume) docker.ContainerVolumeArray {
	if volume == nil {
		return nil
	}
	return docker.ContainerVolumeArray{docker.ContainerVolumeArgs{
		VolumeName:    volume.Name,
		ContainerPath: pulumi.String(topology.TLSPath),
	}}
}

// tlsFiles returns the files that a join job passes to its node.
func (c certificates) tlsFiles(cluster *topology.Cluster, node topology.Node) docker.ContainerUploadArray {
	files := append(docker.ContainerUploadArray{
		publicFile(topology.UploadedAuthorityPath, c.Authority),
		secretFile(topology.UploadedCertificatePath, c.Servers[node.Name]),
	}, c.interNodeFiles(node.Name)...)
	if cluster.HasHosts() {
		// The "reach" file tells Warren's agents on this host how to connect to the nodes.
		files = append(files, publicFile(topology.UploadedReachPath, render.Reach(cluster, node.Host)))
	}
	if cluster.TLSClientAuthority != "" {
		files = append(files, publicFile(topology.UploadedClientAuthorityPath, cluster.TLSClientAuthority))
	}
	return files
}

// reconcileFiles returns the files that the reconcile job needs to authenticate nodes, and to reach the
// nodes on other hosts.
func (c certificates) reconcileFiles(cluster *topology.Cluster) docker.ContainerUploadArray {
	files := c.interNodeFiles(topology.ReconcileJobHost)
	if !cluster.HasTLS() || !cluster.HasHosts() {
		return files
	}
	return append(files, publicFile(topology.UploadedAuthorityPath, c.Authority),
		publicFile(topology.UploadedReachPath, render.Reach(cluster, cluster.ReconcileJobHostName())))
}

// interNodeFiles returns the certificate files that the container with a given host name needs for Erlang
// distribution over TLS. It returns nil if inter-node traffic is not encrypted.
func (c certificates) interNodeFiles(host string) docker.ContainerUploadArray {
	if c.InterNode[host] == "" {
		return nil
	}
	return docker.ContainerUploadArray{
		publicFile(topology.UploadedInterNodeAuthorityPath, c.InterNodeAuthority),
		secretFile(topology.UploadedInterNodePath, c.InterNode[host]),
	}
}

// interNodeOptions returns the file with the TLS options for Erlang distribution, which nodes and CLI tools
// read. It returns nil if inter-node traffic is not encrypted.
func interNodeOptions(cluster *topology.Cluster) docker.ContainerUploadArray {
	if !cluster.TLSInterNode {
		return nil
	}
	return docker.ContainerUploadArray{publicFile(topology.InterNodeOptionsPath, render.InterNodeOptions())}
}

// serverHostNames returns the host names that need a server certificate.
func serverHostNames(cluster *topology.Cluster) []string {
	hosts := []string{topology.LoadBalancerHost}
	if cluster.HasPrometheus() {
		hosts = append(hosts, topology.PrometheusHost, topology.AlertmanagerHost)
		if cluster.Monitoring.GrafanaImage != "" {
			hosts = append(hosts, topology.GrafanaHost)
		}
	}
	for _, n := range cluster.Nodes {
		hosts = append(hosts, n.Name)
	}
	return hosts
}

// peerHostNames returns the host names that need a certificate for inter-node TLS. It returns nil if
// inter-node traffic is not encrypted.
func peerHostNames(cluster *topology.Cluster) []string {
	if !cluster.TLSInterNode {
		return nil
	}
	hosts := []string{topology.ReconcileJobHost}
	if len(cluster.Monitors()) > 1 {
		// The Alertmanagers use this certificate for the traffic between them.
		hosts = append(hosts, topology.AlertmanagerHost)
	}
	for _, n := range cluster.Nodes {
		hosts = append(hosts, n.Name)
	}
	return hosts
}
