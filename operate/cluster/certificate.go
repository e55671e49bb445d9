package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"

	"warren/topology"
)

// CertificateOf returns the certificate chain that a node presents to AMQP clients, leaf first. It returns
// an error if the node is unreachable or the chain fails verification. If the stack does not use TLS, it
// returns no chain and no error.
func (c *Cluster) CertificateOf(ctx context.Context, node topology.NodeOutput) ([]*x509.Certificate, error) {
	return c.CertificateAt(ctx, c.amqpAddress(node))
}

// CertificateOfBalancer returns the load balancer's own certificate chain, from its statistics port. On the
// AMQP port, clients see the certificates of the nodes instead.
func (c *Cluster) CertificateOfBalancer(
	ctx context.Context, balancer topology.LoadBalancerOutput,
) ([]*x509.Certificate, error) {
	return c.CertificateAt(ctx, c.address(balancer.Host, balancer.StatsPort))
}

// CertificateAt returns the certificate chain that one of the stack's servers presents at address.
func (c *Cluster) CertificateAt(ctx context.Context, address string) ([]*x509.Certificate, error) {
	if c.tls == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	conn, err := (&tls.Dialer{Config: c.TLS()}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates, nil
}
