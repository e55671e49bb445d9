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

// CertificateStatus describes the certificate that a node or a load balancer presents to clients.
type CertificateStatus struct {
	// Subject is the name of the node, or the container name of the load balancer.
	Subject string `json:"subject"`
	// Expires is the earliest expiry time in the presented chain. It is zero if the chain could not be read.
	Expires time.Time `json:"expiresAt,omitzero"`
	// WarnAfter is the time after which the certificate counts as expiring soon.
	WarnAfter time.Time `json:"-"`
	// VerifyError is the reason why clients reject the certificate. It is empty if they accept it.
	VerifyError string `json:"verifyError,omitempty"`
}

// observeCertificates fetches the certificates of all nodes and load balancers. It skips any node or load
// balancer that cannot be reached, because rules other than certificateRules report that problem.
func observeCertificates(ctx context.Context, c *cluster.Cluster) []CertificateStatus {
	if c.TLS() == nil {
		return nil
	}
	var statuses []CertificateStatus
	add := func(subject string, presented []*x509.Certificate, err error) {
		status := CertificateStatus{
			Subject: subject, Expires: rabbitmq.Expiry(presented), WarnAfter: certificate.WarningTime(presented),
		}
		var verifyErr *tls.CertificateVerificationError
		switch {
		case errors.As(err, &verifyErr):
			status.VerifyError = verifyErr.Err.Error()
		case err != nil || len(presented) == 0:
			return
		}
		statuses = append(statuses, status)
	}
	for _, node := range c.Nodes() {
		presented, err := c.CertificateOf(ctx, node)
		add(node.Name, presented, err)
	}
	for _, balancer := range c.LoadBalancers() {
		presented, err := c.CertificateOfBalancer(ctx, balancer)
		add(balancer.Container, presented, err)
	}
	return statuses
}

// certificateRules detect certificates that clients reject or that expire soon.
var certificateRules = []rule[CertificateStatus]{
	{
		// skipsRemainingRules skips the next rule, so that a rejected certificate is not also reported as expiring.
		kind: "certificate-invalid", skipsRemainingRules: true,
		check: func(_ *Status, c CertificateStatus) string {
			return reportIf(c.VerifyError != "", "clients reject its certificate: %s", c.VerifyError)
		},
		explain: explainCertificate,
	},
	{
		kind: "certificate-expiring-soon", isWarning: true,
		check: func(s *Status, c CertificateStatus) string {
			remaining := c.Expires.Sub(s.Time)
			return reportIf(s.Time.After(c.WarnAfter),
				"its certificate expires on %s, in %d days",
				c.Expires.UTC().Format(time.DateOnly), int(remaining.Hours()/24))
		},
		explain: explainCertificate,
	},
}

// explainCertificate returns the runbook for a certificate problem, and the shell commands that fix it.
func explainCertificate(e *Examination, _ CertificateStatus) (string, []string) {
	return monitoring.RunbookCertificateInvalid,
		[]string{
			"# If the stack uses your own certificate, add --certificate chain.pem --key key.pem to this command:",
			shellCommand("warren", "renew", "--stack", e.Stack),
			"# If a certificate is rejected because of its host names, correct warren:tlsNames and deploy:",
			e.upCommand(),
		}
}
