package render

import (
	"fmt"
	"net/netip"

	"warren/topology"
)

const (
	// KeepalivedCheckPath is the path of the script with which keepalived checks HAProxy. The script's
	// arguments are an address and a port.
	KeepalivedCheckPath = topology.UploadPath + "/check-haproxy"
	// KeepalivedInterface is a placeholder for the network interface that has the host's address. The name of
	// that interface can only be determined on the host.
	KeepalivedInterface = "@INTERFACE@"
)

// KeepalivedConf renders keepalived.conf for a load balancer's host. The stack must have a virtual address.
func KeepalivedConf(b topology.Balancer) string {
	return render("keepalived.conf.tmpl", keepalivedData{b})
}

// keepalivedData is the data for the keepalived.conf template.
type keepalivedData struct{ topology.Balancer }

// Interface returns the placeholder for the host's network interface.
func (keepalivedData) Interface() string { return KeepalivedInterface }

// Address returns the host's own address.
func (d keepalivedData) Address() string { return d.Cluster.Host(d.Host).Address }

// HAProxy returns the address and port of HAProxy's health endpoint, separated by a space.
func (d keepalivedData) HAProxy() string {
	return fmt.Sprintf("%s %d", d.KeepalivedAddress(), topology.BalancerMetricsPort)
}

// Peers returns the addresses of the other hosts that run a load balancer.
func (d keepalivedData) Peers() []string {
	var peers []string
	for _, other := range d.Cluster.LoadBalancerHosts {
		if other != d.Host {
			peers = append(peers, d.Cluster.Host(other).Address)
		}
	}
	return peers
}

// RouterID returns the VRRP router ID, from 1 to 255, which distinguishes the virtual addresses on one
// network. It is based on the last byte of the address.
func (d keepalivedData) RouterID() int {
	bytes := d.virtualAddress().AsSlice()
	return max(1, int(bytes[len(bytes)-1]))
}

// Bits returns the prefix length with which keepalived adds the virtual address to the interface. It covers
// the whole address: 32 for IPv4, and 128 for IPv6.
func (d keepalivedData) Bits() int { return d.virtualAddress().BitLen() }

// AdvertisementInterval returns the interval in seconds at which the host that has the virtual address
// sends VRRP advertisements. Another host takes over the address after three missed advertisements.
func (d keepalivedData) AdvertisementInterval() string {
	if d.Cluster.FailureDetection == topology.DetectFast {
		return "0.5"
	}
	return "1"
}

// virtualAddress returns the parsed virtual address.
func (d keepalivedData) virtualAddress() netip.Addr {
	return netip.MustParseAddr(d.Cluster.VirtualAddress)
}
