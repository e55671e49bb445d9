package doctor

import (
	"warren/topology/monitoring"
)

func certificateFails(c *consultation, _ Problem) (string, []string) {
	return monitoring.RunbookCertificateFails,
		[]string{
			"# if warren:tlsCertificate is set:",
			shell("pulumi", "config", "set", "--secret", "--stack", c.Stack, "warren:tlsCertificate") + " <chain.pem",
			shell("pulumi", "config", "set", "--secret", "--stack", c.Stack, "warren:tlsKey") + " <key.pem",
			"# in any case:",
			c.up(),
		}
}
