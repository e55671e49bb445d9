package doctor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"time"

	"warren/internal/rabbitmq"
	"warren/operate/cluster"
	"warren/topology/certificate"
	"warren/topology/monitoring"
)

// CertificateStatus is the certificate that a node or a load balancer presents to clients.
type CertificateStatus struct {
	// Subject is the node, or the load balancer's container.
	Subject string `json:"subject"`
	// Ends is when it ends, or one between it and the authority's; zero if it could not be seen.
	Ends time.Time `json:"ends,omitzero"`
	// Warning is the time from which it counts as expiring soon.
	Warning time.Time `json:"-"`
	// Refused says why clients refuse it.
	Refused string `json:"refused,omitempty"`
}

// observeCertificates looks at all certificates. Those that can't be seen are left out: what keeps them from
// being seen is a problem of its own.
func observeCertificates(ctx context.Context, c *cluster.Cluster) []CertificateStatus {
	if c.TLS() == nil {
		return nil
	}
	var all []CertificateStatus
	add := func(subject string, presented []*x509.Certificate, err error) {
		status := CertificateStatus{
			Subject: subject, Ends: rabbitmq.Expiry(presented), Warning: certificate.WarningTime(presented),
		}
		var refused *tls.CertificateVerificationError
		switch {
		case errors.As(err, &refused):
			status.Refused = refused.Err.Error()
		case err != nil || len(presented) == 0:
			return
		}
		all = append(all, status)
	}
	for _, node := range c.Nodes() {
		presented, err := c.CertificateOf(ctx, node)
		add(node.Name, presented, err)
	}
	for _, balancer := range c.LoadBalancers() {
		presented, err := c.CertificateOfBalancer(ctx, balancer)
		add(balancer.Container, presented, err)
	}
	return all
}

// certificateRules find certificates that clients refuse, or will soon.
var certificateRules = []rule[CertificateStatus]{
	{
		kind: "certificate-refused", final: true,
		check: func(_ *Status, c CertificateStatus) string {
			return when(c.Refused != "", "clients refuse its certificate: %s", c.Refused)
		},
		explain: explainCertificate,
	},
	{
		kind: "certificate-ends", warning: true,
		check: func(s *Status, c CertificateStatus) string {
			left := c.Ends.Sub(s.Time)
			return when(s.Time.After(c.Warning),
				"its certificate expires on %s, in %d days",
				c.Ends.UTC().Format(time.DateOnly), int(left.Hours()/24))
		},
		explain: explainCertificate,
	},
}

func explainCertificate(e *Examination, _ CertificateStatus) (string, []string) {
	return monitoring.RunbookCertificateFails,
		[]string{
			"# if the stack has a certificate of yours, add --certificate chain.pem --key key.pem:",
			shell("warren", "renew", "--stack", e.Stack),
			"# if a certificate is refused for its names, correct warren:tlsNames, and deploy:",
			e.upCommand(),
		}
}
