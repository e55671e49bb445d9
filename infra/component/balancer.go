package component

import (
	_ "embed"

	"warren/topology"
)

// This file holds the scripts that run inside the load balancer's containers. They need a POSIX shell,
// cmp and haproxy.

// Scripts in the containers.
const (
	// ServerScriptPath is where the container of HAProxy has ServerScript.
	ServerScriptPath = topology.UploadPath + "/serve-haproxy"
	// ConfigScriptPath is where the container with the configuration has ConfigScript.
	ConfigScriptPath = topology.UploadPath + "/offer-haproxy"
	// KeepalivedScriptPath is where the container of keepalived has KeepalivedScript.
	KeepalivedScriptPath = topology.UploadPath + "/serve-keepalived"
)

// What the scripts read.
const (
	// VolumePath is where the container of HAProxy and that with the configuration mount the volume that
	// connects them.
	VolumePath = topology.LoadBalancerPath
	// HAProxyConfPath is where ConfigScript expects haproxy.cfg.
	HAProxyConfPath = topology.UploadPath + "/haproxy.cfg"
	// CertificatePath is where ConfigScript expects HAProxy's certificate, if the stack has TLS. Then it has the
	// agent as well.
	CertificatePath = topology.UploadPath + "/certificate.pem"
	// AuthorityPath is where ConfigScript expects the certificate of the authority of nodes on other hosts, if
	// HAProxy reaches these over TLS.
	AuthorityPath = topology.UploadPath + "/ca.pem"
	// KeepalivedConfPath is where KeepalivedScript expects keepalived.conf.
	KeepalivedConfPath = topology.UploadPath + "/keepalived.conf"
)

// What health checks look for.
const (
	// TakenPath exists in the container with the configuration once HAProxy runs with it.
	TakenPath = topology.RunPath + "/taken"
	// RefusedPath exists there if HAProxy does not accept the configuration. The container's log says why.
	RefusedPath = topology.RunPath + "/refused"
	// ProbedPath exists there once the container's health check has run. It goes when the container starts
	// again.
	ProbedPath = "/run/probed"
	// KeepalivedPIDPath exists in the container of keepalived while that runs.
	KeepalivedPIDPath = "/run/warren-vrrp.pid"
)

var (
	// ServerScript runs HAProxy, and reloads it when there is a new configuration in the volume.
	//
	//go:embed serve-haproxy.sh
	ServerScript string
	// ConfigScript puts a configuration into the volume and tells whether HAProxy accepts it.
	//
	//go:embed offer-haproxy.sh
	ConfigScript string
	// KeepalivedScript runs keepalived on the interface with an address.
	//
	//go:embed serve-keepalived.sh
	KeepalivedScript string
	// CheckScript asks HAProxy whether its host may have the virtual address.
	//
	//go:embed check-haproxy.sh
	CheckScript string
)
