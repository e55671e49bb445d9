package hosts

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// createNetwork creates the bridge that connects the simulated hosts, and gives the real machine, on which
// they all run, an address on that bridge.
func (l *Lab) createNetwork(ctx context.Context) error {
	bridge := l.bridge()
	bridgeAddress := address(l.Network, bridgeLastByte).String()
	if err := run(ctx, "ip", "link", "add", bridge, "type", "bridge"); err != nil {
		return err
	}
	if err := run(ctx, "ip", "address", "add", bridgeAddress+"/24", "dev", bridge); err != nil {
		return err
	}
	if err := run(ctx, "ip", "link", "set", bridge, "up"); err != nil {
		return err
	}
	return l.addFirewallRules(ctx)
}

// addFirewallRules allows traffic between the hosts, and from the hosts to the internet so that their
// engines can pull images. The rules are needed because the machine's own Docker engine configures the
// kernel to drop other forwarded packets.
func (l *Lab) addFirewallRules(ctx context.Context) error {
	bridge := l.bridge()
	rules := [][]string{
		{"-t", "filter", "-I", "FORWARD", "-i", bridge, "-o", bridge, "-j", "ACCEPT"},
		{"-t", "filter", "-I", "FORWARD", "-i", bridge, "!", "-o", bridge, "-j", "ACCEPT"},
		{"-t", "filter", "-I", "FORWARD", "!", "-i", bridge, "-o", bridge,
			"-m", "conntrack", "--ctstate", "RELATED,ESTABLISHED", "-j", "ACCEPT"},
		{"-t", "nat", "-I", "POSTROUTING", "-s", l.Network.String(), "!", "-o", bridge, "-j", "MASQUERADE"},
	}
	for _, rule := range rules {
		args := slices.Concat([]string{"-w"}, rule, []string{"-m", "comment", "--comment", l.iptablesComment()})
		if err := run(ctx, "iptables", args...); err != nil {
			return err
		}
	}
	return nil
}

// removeFirewallRules removes the lab's iptables rules.
func (l *Lab) removeFirewallRules(ctx context.Context) error {
	var problems []error
	for table, chain := range map[string]string{"filter": "FORWARD", "nat": "POSTROUTING"} {
		rules, err := commandOutput(ctx, "iptables", "-w", "-t", table, "-S", chain)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		for rule := range strings.Lines(rules) {
			fields := strings.Fields(strings.ReplaceAll(rule, `"`, ""))
			if !hasComment(fields, l.iptablesComment()) {
				continue
			}
			// iptables -S prints each rule as the arguments that append it, starting with -A. With -D instead, the
			// same arguments delete the rule.
			fields[0] = "-D"
			problems = append(problems, run(ctx, "iptables", append([]string{"-w", "-t", table}, fields...)...))
		}
	}
	return errors.Join(problems...)
}

// hasComment reports whether an iptables rule, split into fields, has the given comment.
func hasComment(rule []string, comment string) bool {
	for i := range rule {
		if rule[i] == "--comment" && i+1 < len(rule) && rule[i+1] == comment {
			return true
		}
	}
	return false
}

// connectToBridge creates the host's network namespace and connects it to the bridge with a veth pair.
func (l *Lab) connectToBridge(ctx context.Context, h Host) error {
	inNamespace := "--net=" + h.namespaceFile()
	gateway := address(l.Network, bridgeLastByte).String()
	commands := [][]string{
		{"ip", "netns", "add", h.namespace()},
		{"ip", "link", "add", h.link(), "type", "veth", "peer", "name", "eth0", "netns", h.namespace()},
		{"ip", "link", "set", h.link(), "master", l.bridge(), "up"},
		{"nsenter", inNamespace, "ip", "link", "set", "lo", "up"},
		{"nsenter", inNamespace, "ip", "link", "set", "eth0", "address", h.hardwareAddress()},
		{"nsenter", inNamespace, "ip", "address", "add", h.Address.String() + "/24", "dev", "eth0"},
		{"nsenter", inNamespace, "ip", "link", "set", "eth0", "up"},
		{"nsenter", inNamespace, "ip", "route", "add", "default", "via", gateway},
		// A stack with a virtual address needs this setting on its hosts.
		{"nsenter", inNamespace, "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind"},
	}
	for _, command := range commands {
		if err := run(ctx, command[0], command[1:]...); err != nil {
			return err
		}
	}
	return nil
}

// hardwareAddress derives the host's MAC address from its IP address, so that the MAC address stays the
// same when the host restarts, as on a real machine. If it changed, the other hosts would keep sending to
// the old MAC address for up to two minutes. The first byte, 0x02, marks the address as locally
// administered.
func (h Host) hardwareAddress() string {
	return net.HardwareAddr(append([]byte{0x02, 0}, h.Address.AsSlice()...)).String()
}

// Command returns a command that runs in the host's network namespace, where 127.0.0.1 refers to the host.
func (h Host) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + h.namespaceFile(), name}, args...)...)
}

// namespaceFile returns the path of the host's network namespace, for use with nsenter. `ip netns exec` is
// not used because it hides the cgroup mounts.
func (h Host) namespaceFile() string { return filepath.Join("/run/netns", h.namespace()) }

// removeNamespace removes the host's network namespace and its veth pair.
func (h Host) removeNamespace(ctx context.Context) error {
	problems := []error{removeLink(ctx, h.link())}
	if exists(h.namespaceFile()) {
		problems = append(problems, run(ctx, "ip", "netns", "delete", h.namespace()))
	}
	return errors.Join(problems...)
}

// removeNetwork removes the bridge and its iptables rules.
func (l *Lab) removeNetwork(ctx context.Context) error {
	rulesErr := l.removeFirewallRules(ctx)
	linkErr := removeLink(ctx, l.bridge())
	return errors.Join(rulesErr, linkErr)
}

// removeLink removes a network interface, if it exists.
func removeLink(ctx context.Context, name string) error {
	found, err := linkExists(name)
	if err != nil {
		return err
	}
	if !found {
		return nil
	}
	return run(ctx, "ip", "link", "delete", name)
}

// linkExists reports whether this process's network namespace contains a network interface. It does not
// look in /sys/class/net, which shows the original namespace after `nsenter --net`.
func linkExists(name string) (bool, error) {
	links, err := net.Interfaces()
	if err != nil {
		return false, fmt.Errorf("looking for the network interface %s: %w", name, err)
	}
	return slices.ContainsFunc(links, func(link net.Interface) bool { return link.Name == name }), nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// run runs a command. If the command fails, the error includes its standard error output.
func run(ctx context.Context, name string, args ...string) error {
	_, err := commandOutput(ctx, name, args...)
	return err
}

func commandOutput(ctx context.Context, name string, args ...string) (string, error) {
	command := exec.CommandContext(ctx, name, args...)
	var stdout, stderr bytes.Buffer
	command.Stdout, command.Stderr = &stdout, &stderr
	if err := command.Run(); err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout.String(), nil
}

// Find returns the simulated host that currently has address, either as its primary address or as a virtual
// address.
func Find(ctx context.Context, address netip.Addr) (*Lab, Host, error) {
	labs, err := List()
	if err != nil {
		return nil, Host{}, err
	}
	for _, l := range labs {
		for _, h := range l.Hosts {
			if h.Address == address || l.Network.Contains(address) && h.hasVirtualAddress(ctx, address) {
				return l, h, nil
			}
		}
	}
	return nil, Host{}, fmt.Errorf("no simulated host on this machine has the address %s", address)
}

// hasVirtualAddress reports whether address is currently assigned to the host. It returns false if the host
// is powered off.
func (h Host) hasVirtualAddress(ctx context.Context, address netip.Addr) bool {
	listing, err :=
		commandOutput(ctx, "nsenter", "--net="+h.namespaceFile(), "ip", "-o", "address", "show", "to",
			address.String())
	return err == nil && strings.TrimSpace(listing) != ""
}
