package stackconfig

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"warren/topology"
	"warren/topology/certificate"
)

// defaultTLS returns the TLS mode for settings that do not state one. Nothing leaves a machine in plaintext
// unless the operator has decided so.
func defaultTLS(c topology.Config) topology.TLS {
	address, err := netip.ParseAddr(cmp.Or(c.BindAddress, defaultBindAddress))
	if len(c.Hosts) > 0 || err == nil && !address.IsLoopback() { // checkBindAddress reports an invalid address.
		return topology.TLSRequired
	}
	return topology.TLSOff
}

// CheckTLSDefault returns an error if the default of warren:tls would turn away the clients of an existing
// cluster. previous is the cluster's TLS mode, and is empty if it is unknown.
func CheckTLSDefault(config topology.Config, previous topology.TLS) error {
	if config.TLS != "" || defaultTLS(config) == topology.TLSOff || previous == topology.TLSRequired {
		return nil
	}
	remedy := "set it to the value that it had before, which is optional or required"
	if previous != "" {
		remedy = fmt.Sprintf("to keep accepting them, add the line `warren:tls: %q` under config in the stack "+
			"file. To encrypt their traffic, see docs/tls.md#enable-tls-on-a-running-stack", previous)
	}
	return topology.Problems{{
		Key: "tls", Remedy: remedy,
		Description: "is not set, and other machines can reach the stack, so it would require TLS and turn away " +
			"the clients that connect in plaintext",
	}}
}

// hostNamePattern matches a DNS host name whose first label may be a wildcard.
var hostNamePattern = regexp.MustCompile(`^(\*\.)?[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?` +
	`(\.[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?)*$`)

// checkTLSNames checks that each name is an IP address or a DNS name. A DNS name has at most 253
// characters.
func checkTLSNames(c checker, names []string) {
	for _, name := range names {
		if _, err := netip.ParseAddr(name); err != nil && (len(name) > 253 || !hostNamePattern.MatchString(name)) {
			c.add("contains "+quoted(name), "use host names and IP addresses, such as rabbit.example.com")
		}
	}
}

// checkTLSRenew checks warren:tlsRenew, an arbitrary text that the operator changes to have all
// certificates renewed.
func checkTLSRenew(c checker, text string) {
	if !isPrintable(text) {
		c.add("contains a control character", "use printable text, such as a date")
	}
}

func checkTLSLifetime(c checker, lifetime topology.Duration) {
	const shortest = 2 * time.Minute // A deployment must finish within half of the lifetime.
	if value := lifetime.Value(); value < shortest || value > certificate.Lifetime {
		c.invalid(string(lifetime), "use a duration from 2m to 397d")
	}
}

func checkTLSInterNode(c checker, on bool) {
	if on && !c.HasTLS() {
		c.add("is true, but warren:tls is "+string(c.TLS),
			"set warren:tls to optional or required, or remove this setting")
	}
}

// checkTLSOffset checks warren:ports.tlsOffset. An offset of 0 has already been replaced by the default, so
// any value below 1 is negative.
func checkTLSOffset(c checker, offset int) {
	if offset < 1 {
		c.add("is negative", "use a positive number, which is added to each plain-text port to get its TLS port")
	}
}

func checkClientAuthority(c checker, pem string) {
	if pem == "" {
		return
	}
	if !c.HasTLS() {
		c.add("is set, but warren:tls is "+string(c.TLS),
			"set warren:tls to optional or required, or remove this setting")
	}
	authorities, err := certificate.Parse(pem)
	switch {
	case err != nil:
		c.add(fmt.Sprintf("contains a certificate that cannot be parsed (%v)", err), "provide it in PEM format")
	case len(authorities) == 0:
		c.add("contains no certificate", "provide it in PEM format, including the line -----BEGIN CERTIFICATE-----")
	}
	for _, a := range authorities {
		if !a.IsCA {
			c.add(fmt.Sprintf("contains the certificate of %q, which is not a CA", a.Subject.CommonName),
				"provide the certificate of the CA that signs your client certificates")
		}
	}
	if strings.Contains(pem, "PRIVATE KEY") {
		c.add("contains a private key", "provide only the certificate, and generate a new private key")
	}
}
