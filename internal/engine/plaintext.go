package engine

import (
	"fmt"
	"net/netip"
	"net/url"
	"os"

	"github.com/moby/moby/client"

	"warren/topology"
)

// checkEncrypted returns an error if a deployment would send its secrets to another machine's engine in
// plaintext. address is the address that the client for the host uses.
func checkEncrypted(host topology.Host, address string) error {
	engine, err := url.Parse(address)
	if err != nil {
		return fmt.Errorf("invalid address of the Docker engine: %w", err)
	}
	ip, _ := netip.ParseAddr(engine.Hostname()) // A host name yields the zero address.
	isLocal := engine.Hostname() == "localhost" || ip.IsLoopback()
	hasTLS := host.CertPath != "" || host.Name == "" && os.Getenv(client.EnvOverrideCertPath) != ""
	if engine.Scheme != "tcp" || isLocal || hasTLS {
		return nil
	}
	certificates := "the certPath of host " + host.Name
	if host.Name == "" {
		certificates = client.EnvOverrideCertPath
	}
	return fmt.Errorf("the Docker engine at %s does not use TLS, so the stack's secrets would cross the "+
		"network in plaintext, and anyone who can reach the engine has root access to its machine. Use ssh://, "+
		"or set %s. To accept the risk, add this line to the stack's settings:\n  warren:plaintextEngines: true",
		address, certificates)
}
