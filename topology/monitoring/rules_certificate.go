package monitoring

import (
	"fmt"

	"warren/topology/certificate"
)

// certificateLeft is for how many seconds a certificate is still valid.
const certificateLeft = `min by (host) (warren_certificate_ends_seconds{job="warren"}) - time()`

func certificateRules(s Stack) []Rule {
	return []Rule{
		{
			Name:     "CertificateEnded",
			When:     "a certificate has ended",
			Expr:     certificateLeft + ` < 0`,
			For:      soon,
			Severity: Critical,
			Summary:  "The certificate of {{ $labels.host }} has expired.",
			Means:    RunbookCertificateFails,
			Fix:      []string{s.doctor(), "pulumi up --stack " + s.Name},
		},
		{
			Name: "CertificateEnds",
			When: "a certificate ends within 30 days",
			Expr: fmt.Sprintf(`0 < (%s < %d)`, certificateLeft, int(certificate.ExpiresSoon.Seconds())),
			For:  soon, Severity: Warning,
			Summary: "The certificate of {{ $labels.host }} expires in {{ $value | humanizeDuration }}.",
			Means:   RunbookCertificateFails,
			Fix:     []string{s.doctor(), "pulumi up --stack " + s.Name},
		},
	}
}
