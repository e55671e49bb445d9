package main

import (
	"fmt"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/infra/component"
	"warren/topology"
	"warren/topology/certificate"
)

// ownCertificate returns the operator's own certificate, if one is configured. The error lists every mistake
// in it. The cluster is nil if its own configuration has mistakes.
func (s settings) ownCertificate(cluster *topology.Cluster, now time.Time) (certificate.Own, error) {
	var own certificate.Own
	var problems topology.Problems
	own.Certificate, _ = s.get(certificate.CertificateKey)
	own.Authority, _ = s.get(certificate.AuthorityKey)
	own.Key, _ = s.secret(certificate.KeyKey, &problems,
		"have another certificate issued, and set its key with `pulumi config set --secret warren:tlsKey <key.pem`")
	if !own.Given() {
		return own, nil
	}
	var names []string
	if cluster != nil {
		names = cluster.ServerNames()
		if !cluster.HasTLS() {
			problems.Add(certificate.CertificateKey, "is set, but warren:tls is off",
				"set warren:tls to optional or required, or remove the certificate")
		}
		if cluster.NeedsTLSBetweenHosts() && len(own.Authority) > certificate.HAProxyLimit {
			problems.Add(certificate.AuthorityKey,
				fmt.Sprintf("has %d bytes, and HAProxy takes %d", len(own.Authority), certificate.HAProxyLimit),
				"give the certificate of the authority that signed yours, and no others")
		}
	}
	return own, append(problems, own.Check(names, now)...).Err()
}

// checkClientAuthority returns an error if an authority of clients' certificates has expired, so that nodes
// would refuse the clients. The cluster is nil if its own configuration has mistakes.
func checkClientAuthority(cluster *topology.Cluster, now time.Time) error {
	if cluster == nil {
		return nil
	}
	var problems topology.Problems
	authorities, _ := certificate.Parse(cluster.TLSClientAuthority) // which was read before
	for _, a := range authorities {
		if now.After(a.NotAfter) {
			problems.Add("tlsClientCaCertificate", fmt.Sprintf("has the certificate of %q, which expired on %s",
				a.Subject.CommonName, a.NotAfter.UTC().Format(time.DateOnly)),
				"remove that certificate, or replace it by one that is valid")
		}
	}
	return problems.Err()
}

// plain names the part of a stack that has one cluster.
func plain(part string) string { return part }

// certificates returns the certificates of a cluster and the one of their authority; nothing without TLS. The
// authority is the operator's, or one that the stack's state keeps.
func certificates(
	ctx *pulumi.Context, cluster *topology.Cluster, own certificate.Own, now time.Time,
) (args *component.TLSArgs, authority string, err error) {
	if !cluster.HasTLS() {
		return nil, "", nil
	}
	if own.Given() {
		if ends, err := own.NotAfter(); err == nil && ends.Sub(now) < certificate.ExpiresSoon {
			warning := fmt.Sprintf("warren:%s expires on %s: have it renewed", certificate.CertificateKey,
				ends.Format(time.DateOnly))
			if err := ctx.Log.Warn(warning, nil); err != nil {
				return nil, "", err
			}
		}
		args = component.OwnTLS(cluster, own)
		if !cluster.TLSInterNode {
			return args, own.Authority, nil
		}
		// Nodes recognise each other by the stack's own authority, whatever clients do.
		kept, err := component.KeepTLS(ctx, plain, cluster, now)
		if err != nil {
			return nil, "", err
		}
		args.InterNode, args.InterNodeAuthority = kept.InterNode, kept.InterNodeAuthority
		return args, own.Authority, nil
	}
	args, err = component.KeepTLS(ctx, plain, cluster, now)
	if err != nil {
		return nil, "", err
	}
	err = await(ctx, args.Authority.ToStringOutput(), &authority)
	return args, authority, err
}
