package stackconfig

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"warren/topology"
	"warren/topology/certificate"
)

// hostNamePattern is that of a host name in DNS; its first label may be any.
var hostNamePattern = regexp.MustCompile(`^(\*\.)?[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?` +
	`(\.[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?)*$`)

func checkTLSNames(c checker, names []string) {
	for _, name := range names {
		if _, err := netip.ParseAddr(name); err != nil && (len(name) > 253 || !hostNamePattern.MatchString(name)) {
			c.add("has "+quoted(name), "write host names and IP addresses, such as rabbit.example.com")
		}
	}
}

func checkTLSRenew(c checker, text string) {
	if !printable(text) {
		c.add("contains a control character", "write any text, such as a date")
	}
}

func checkTLSLifetime(c checker, lifetime topology.Duration) {
	const shortest = 2 * time.Minute // A deployment has to fit into half of it.
	if value := lifetime.Value(); value < shortest || value > certificate.Lifetime {
		c.invalid(string(lifetime), "write a time from 2m to 397d")
	}
}

func checkTLSInterNode(c checker, on bool) {
	if on && !c.HasTLS() {
		c.add("is true, but warren:tls is "+string(c.TLS),
			"set warren:tls to optional or required, or leave it out")
	}
}

func checkTLSOffset(c checker, offset int) {
	if offset < 1 {
		c.add("is negative", "write how much higher ports with TLS are than those without")
	}
}

func checkClientAuthority(c checker, pem string) {
	if pem == "" {
		return
	}
	if !c.HasTLS() {
		c.add("is set, but warren:tls is "+string(c.TLS),
			"set warren:tls to optional or required, or remove it")
	}
	authorities, err := certificate.Parse(pem)
	switch {
	case err != nil:
		c.add(fmt.Sprintf("has a certificate that can't be read (%v)", err), "give it in PEM")
	case len(authorities) == 0:
		c.add("has no certificate", "give it in PEM, with its line -----BEGIN CERTIFICATE-----")
	}
	for _, a := range authorities {
		if !a.IsCA {
			c.add(fmt.Sprintf("has the certificate of %q, which is no authority", a.Subject.CommonName),
				"give the certificate of the authority that signs those of clients")
		}
	}
	if strings.Contains(pem, "PRIVATE KEY") {
		c.add("has a private key", "give only the certificate, and generate a new private key")
	}
}
