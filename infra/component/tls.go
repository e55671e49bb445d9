package component

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pulumi/pulumi-docker/sdk/v4/go/docker"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/render"
)

// TLSArgs are the certificates of a cluster whose topology has TLS. The components mark the keys as secret,
// whatever they are given.
type TLSArgs struct {
	// Authority is the certificate of the authority, in PEM, by which clients recognise the cluster.
	Authority pulumi.StringInput
	// Certificates are those of nodes, load balancer and monitoring by host name, in PEM: the key, the
	// certificate, and those between it and the authority's.
	Certificates map[string]pulumi.StringInput
	// InterNode are those by which nodes and command-line tools recognise each other, by host name: of the nodes
	// and of the reconcile job. InterNodeAuthority is that of their authority. They are needed if the topology
	// has TLS between nodes.
	InterNode          map[string]pulumi.StringInput
	InterNodeAuthority pulumi.StringInput
}

// KeepTLS declares that the stack's state keeps a certificate authority, and returns the certificates that it
// issues for a cluster at a time. name turns the part "ca" into the resource's name.
func KeepTLS(
	ctx *pulumi.Context, name func(part string) string, cluster *topology.Cluster, now time.Time,
	opts ...pulumi.ResourceOption,
) (*TLSArgs, error) {
	kept, err := keepAuthority(ctx, name("ca"), cluster, now, opts...)
	if err != nil {
		return nil, err
	}
	return &TLSArgs{
		Authority: kept.Certificate(), Certificates: kept.ForClients(cluster, now),
		InterNodeAuthority: kept.Certificate(), InterNode: kept.ForPeers(cluster, now),
	}, nil
}

// OwnTLS returns an operator's own certificate, which all nodes and load balancers have.
func OwnTLS(cluster *topology.Cluster, own certificate.Own) *TLSArgs {
	args := &TLSArgs{Authority: pulumi.String(own.Authority), Certificates: map[string]pulumi.StringInput{}}
	for _, host := range certifiedHosts(cluster) {
		args.Certificates[host] = pulumi.String(own.Pair().PEM())
	}
	return args
}

// check says which certificates a cluster with TLS needs, if one is missing.
func (a *TLSArgs) check(cluster *topology.Cluster) error {
	lacks := func(certificates map[string]pulumi.StringInput, hosts []string) bool {
		return slices.ContainsFunc(hosts, func(host string) bool { return certificates[host] == nil })
	}
	if hosts := certifiedHosts(cluster); a.Authority == nil || lacks(a.Certificates, hosts) {
		return fmt.Errorf("TLSArgs needs Authority, and Certificates of %s", strings.Join(hosts, ", "))
	}
	hosts := certifiedPeers(cluster)
	if len(hosts) > 0 && (a.InterNodeAuthority == nil || lacks(a.InterNode, hosts)) {
		return fmt.Errorf("TLSArgs needs InterNodeAuthority, and InterNode of %s", strings.Join(hosts, ", "))
	}
	return nil
}

// certificateOf is the certificate of a host name with its key; it is empty without TLS.
func (a *TLSArgs) certificateOf(host string) pulumi.StringOutput {
	return pulumi.ToSecret(a.Certificates[host].ToStringOutput()).(pulumi.StringOutput)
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
func (a *TLSArgs) tlsFiles(cluster *topology.Cluster, node topology.Node) docker.ContainerUploadArray {
	files := append(docker.ContainerUploadArray{
		publicFile(topology.UploadedAuthorityPath, a.Authority),
		secretFile(topology.UploadedCertificatePath, a.certificateOf(node.Name)),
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
func (a *TLSArgs) reconcileFiles(cluster *topology.Cluster) docker.ContainerUploadArray {
	files := a.interNodeFiles(topology.ReconcileJobHost)
	if a == nil || !cluster.HasHosts() {
		return files
	}
	return append(files, publicFile(topology.UploadedAuthorityPath, a.Authority),
		file(topology.UploadedReachPath, render.Reach(cluster, cluster.ReconcileJobHostName())))
}

// interNodeFiles are the files with which those at a host name talk to nodes as nodes do; none if nodes do so
// in plain text.
func (a *TLSArgs) interNodeFiles(host string) docker.ContainerUploadArray {
	if a == nil || a.InterNode[host] == nil {
		return nil
	}
	return docker.ContainerUploadArray{
		publicFile(topology.UploadedInterNodeAuthorityPath, a.InterNodeAuthority),
		secretFile(topology.UploadedInterNodePath,
			pulumi.ToSecret(a.InterNode[host].ToStringOutput()).(pulumi.StringOutput)),
	}
}

// publicFile is a file that everybody can read, whose content is known later.
func publicFile(path string, content pulumi.StringInput) docker.ContainerUploadArgs {
	return docker.ContainerUploadArgs{
		File:        pulumi.String(path),
		Permissions: pulumi.String("0444"),
		Content:     content.ToStringOutput().ToStringPtrOutput(),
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

// Names of what an authority is kept as.
const (
	keptKey         = "key"
	keptCertificate = "certificate"
)

// keptAuthority is a certificate authority that the state keeps.
type keptAuthority struct{ kept pulumi.StringMapOutput }

// keepAuthority declares that the stack's state keeps an authority. Only the first deployment uses the new
// one that is made here.
func keepAuthority(
	ctx *pulumi.Context, name string, cluster *topology.Cluster, now time.Time, opts ...pulumi.ResourceOption,
) (keptAuthority, error) {
	first, err := certificate.NewAuthority(cluster.Stack, now)
	if err != nil {
		return keptAuthority{}, err
	}
	stash, err := pulumi.NewStash(ctx, name, &pulumi.StashArgs{Input: pulumi.ToSecret(pulumi.StringMap{
		keptKey:         pulumi.String(first.Key),
		keptCertificate: pulumi.String(first.Chain),
	}).(pulumi.Input)}, append(opts, pulumi.IgnoreChanges([]string{"input"}))...)
	if err != nil {
		return keptAuthority{}, err
	}
	return keptAuthority{pulumi.ToSecret(stash.Output.ApplyT(func(value any) (map[string]string, error) {
		values, _ := value.(map[string]any)
		kept := map[string]string{}
		for _, key := range []string{keptKey, keptCertificate} {
			text, ok := values[key].(string)
			if !ok {
				return nil, fmt.Errorf("the stack's state keeps no %s of a certificate authority", key)
			}
			kept[key] = text
		}
		return kept, nil
	})).(pulumi.StringMapOutput)}, nil
}

// Certificate is the authority's own certificate, which is no secret.
func (a keptAuthority) Certificate() pulumi.StringOutput {
	return pulumi.Unsecret(a.kept.MapIndex(pulumi.String(keptCertificate))).(pulumi.StringOutput)
}

// ForClients are the certificates by which clients recognise those who have one, by host name.
func (a keptAuthority) ForClients(cluster *topology.Cluster, now time.Time) map[string]pulumi.StringInput {
	issued := map[string]pulumi.StringInput{}
	for _, host := range certifiedHosts(cluster) {
		issued[host] = a.issue(cluster, now, certificate.Subject{Name: host, Names: cluster.CertificateNames(host)})
	}
	return issued
}

// ForPeers are the certificates by which nodes and those who talk to them as nodes do recognise each other,
// by host name; none if nodes talk to each other in plain text.
func (a keptAuthority) ForPeers(cluster *topology.Cluster, now time.Time) map[string]pulumi.StringInput {
	issued := map[string]pulumi.StringInput{}
	for _, host := range certifiedPeers(cluster) {
		issued[host] = a.issue(cluster, now, certificate.Subject{Name: host, Names: []string{host}, Peer: true})
	}
	return issued
}

// issue is the certificate of a subject with its key, which makes it a secret.
func (a keptAuthority) issue(
	cluster *topology.Cluster, now time.Time, subject certificate.Subject,
) pulumi.StringInput {
	return pulumi.ToSecret(a.kept.ApplyT(func(values map[string]string) (string, error) {
		authority, err := certificate.ReadAuthority(certificate.Pair{
			Chain: values[keptCertificate], Key: values[keptKey],
		})
		if err != nil {
			return "", err
		}
		pair, err := authority.Issue(subject, cluster.TLSRenew, now)
		return pair.PEM(), err
	})).(pulumi.StringOutput)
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
	for _, n := range cluster.Nodes {
		hosts = append(hosts, n.Name)
	}
	return hosts
}
