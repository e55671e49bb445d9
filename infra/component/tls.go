package component

import (
	"fmt"
	"time"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/rabbitmq"
	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/render"
)

// certificates are those of a cluster, in PEM. They are empty without TLS.
type certificates struct {
	// Authority is the certificate of the authority by which clients recognise the cluster.
	Authority string
	// Servers are those of nodes, load balancer and monitoring by host name: the key, the certificate, and those
	// between it and the authority's.
	Servers map[string]string
	// InterNode are those by which nodes and command-line tools recognise each other, by host name, and
	// InterNodeAuthority that of their authority. They are empty if nodes talk to each other in plain text.
	InterNode          map[string]string
	InterNodeAuthority string
}

// certify makes the cluster's certificates at a time. Clients see the operator's own, if there is one. All
// others are issued by an authority that the state keeps.
func (d *deployment) certify(ctx *pulumi.Context, now time.Time) error {
	cluster, own := d.Topology, d.args.Certificate
	if !cluster.HasTLS() {
		return nil
	}
	d.TLS = certificates{Servers: map[string]string{}, InterNode: map[string]string{}}
	if !own.Given() || cluster.TLSInterNode {
		if err := d.issue(ctx, now); err != nil {
			return err
		}
	}
	if !own.Given() {
		return nil
	}
	d.TLS.Authority = own.Authority
	for _, host := range certifiedHosts(cluster) {
		d.TLS.Servers[host] = own.Pair().PEM()
	}
	chain, err := certificate.Parse(own.Certificate)
	if err != nil {
		return err
	}
	if now.After(certificate.WarningTime(chain)) {
		return ctx.Log.Warn(fmt.Sprintf("warren:%s expires on %s: have it renewed", certificate.CertificateKey,
			rabbitmq.Expiry(chain).Format(time.DateOnly)), nil)
	}
	return nil
}

// issue has the authority of the state issue all certificates.
func (d *deployment) issue(ctx *pulumi.Context, now time.Time) error {
	cluster := d.Topology
	first, err := certificate.NewAuthority(cluster.Stack, now)
	if err != nil {
		return err
	}
	kept, err := d.keepSecrets(ctx, topology.AuthorityResource,
		map[string]string{"key": first.Key, "certificate": first.Chain})
	if err != nil {
		return err
	}
	authority, err := certificate.ReadAuthority(certificate.Pair{Chain: kept["certificate"], Key: kept["key"]})
	if err != nil {
		return err
	}
	authority.Lifetime = cluster.TLSLifetime.Value()
	d.TLS.Authority, d.TLS.InterNodeAuthority = kept["certificate"], kept["certificate"]
	var subjects []certificate.Subject
	for _, host := range certifiedHosts(cluster) {
		subjects = append(subjects, certificate.Subject{Name: host, Names: cluster.CertificateNames(host)})
	}
	for _, host := range certifiedPeers(cluster) {
		subjects = append(subjects, certificate.Subject{Name: host, Names: []string{host}, Peer: true})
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

// newTLSVolume declares the volume over which a node gets its certificate from its join job, which
// can be replaced while the node runs. It is labelled as the job's, since only a
// volume of data makes a node.
func newTLSVolume(
	ctx *pulumi.Context, name string, args nodeArgs, opts ...pulumi.ResourceOption,
) (*docker.Volume, error) {
	if !args.Topology.HasTLS() {
		return nil, nil
	}
	return args.newVolume(ctx, name, args.Topology.TLSVolumeName(args.node), topology.RoleJoinJob, nil, opts...)
}

// tlsMount mounts that volume.
func tlsMount(volume *docker.Volume) docker.ContainerVolumeArray {
	if volume == nil {
		return nil
	}
	return docker.ContainerVolumeArray{docker.ContainerVolumeArgs{
		VolumeName:    volume.Name,
		ContainerPath: pulumi.String(topology.TLSPath),
	}}
}

// tlsFiles are the files that a join job hands over to its node.
func (a certificates) tlsFiles(cluster *topology.Cluster, node topology.Node) docker.ContainerUploadArray {
	files := append(docker.ContainerUploadArray{
		file(topology.UploadedAuthorityPath, a.Authority),
		secretFile(topology.UploadedCertificatePath, a.Servers[node.Name]),
	}, a.interNodeFiles(node.Name)...)
	if cluster.HasHosts() {
		files = append(files, file(topology.UploadedReachPath, render.Reach(cluster, node.Host)))
	}
	if cluster.TLSClientAuthority != "" {
		files = append(files, file(topology.UploadedClientAuthorityPath, cluster.TLSClientAuthority))
	}
	return files
}

// reconcileFiles are the files by which the reconcile job recognises nodes, and reaches those on other hosts.
func (a certificates) reconcileFiles(cluster *topology.Cluster) docker.ContainerUploadArray {
	files := a.interNodeFiles(topology.ReconcileJobHost)
	if !cluster.HasTLS() || !cluster.HasHosts() {
		return files
	}
	return append(files, file(topology.UploadedAuthorityPath, a.Authority),
		file(topology.UploadedReachPath, render.Reach(cluster, cluster.ReconcileJobHostName())))
}

// interNodeFiles are the files with which those at a host name talk to nodes as nodes do; none if nodes do so
// in plain text.
func (a certificates) interNodeFiles(host string) docker.ContainerUploadArray {
	if a.InterNode[host] == "" {
		return nil
	}
	return docker.ContainerUploadArray{
		file(topology.UploadedInterNodeAuthorityPath, a.InterNodeAuthority),
		secretFile(topology.UploadedInterNodePath, a.InterNode[host]),
	}
}

// interNodeOptions is the file that tells nodes and command-line tools how to talk to each other; none if
// they do so in plain text.
func interNodeOptions(cluster *topology.Cluster) docker.ContainerUploadArray {
	if !cluster.TLSInterNode {
		return nil
	}
	return docker.ContainerUploadArray{file(topology.InterNodeOptionsPath, render.InterNodeOptions())}
}

// certifiedHosts are the host names of those that clients recognise by a certificate.
func certifiedHosts(cluster *topology.Cluster) []string {
	hosts := []string{topology.LoadBalancerHost}
	if m := cluster.Monitoring; cluster.HasPrometheus() {
		hosts = append(hosts, topology.PrometheusHost, topology.AlertmanagerHost)
		if m.GrafanaImage != "" {
			hosts = append(hosts, topology.GrafanaHost)
		}
	}
	for _, n := range cluster.Nodes {
		hosts = append(hosts, n.Name)
	}
	return hosts
}

// certifiedPeers are the host names of those that nodes recognise by a certificate; none if nodes talk to
// each other in plain text.
func certifiedPeers(cluster *topology.Cluster) []string {
	if !cluster.TLSInterNode {
		return nil
	}
	hosts := []string{topology.ReconcileJobHost}
	if len(cluster.Monitors()) > 1 {
		hosts = append(hosts, topology.AlertmanagerHost)
	}
	for _, n := range cluster.Nodes {
		hosts = append(hosts, n.Name)
	}
	return hosts
}
