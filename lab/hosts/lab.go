// Package hosts simulates several hosts on one machine. Each host is a Docker engine in a network
// namespace, with its own address, storage and SSH server, and a bridge connects the hosts. This makes it
// possible to test multi-host stacks and the loss of a host without additional machines.
//
// A set of simulated hosts is called a lab. Creating a lab requires Linux and root, because it creates
// network namespaces and starts Docker engines. Every resource is named after the lab, so [Lab.Down] can find
// and remove all of them, even if [Up] was killed partway through.
package hosts

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"warren/topology"
)

// These directories contain the labs' persistent state and runtime files. runRoot is short because the path
// of a Unix socket is limited to 107 bytes.
const (
	stateRoot = "/var/lib/warren-hosts"
	runRoot   = "/run/warren-hosts"
)

const (
	// maxHosts limits host numbers to one digit, because network interface names must be short.
	maxHosts = 9
	// bridgeLastByte is the last byte of the bridge's address, which is the address of the real machine in a
	// lab's network. firstHostLastByte is the last byte of the first simulated host's address.
	bridgeLastByte    = 254
	firstHostLastByte = 11
)

// namePattern matches valid lab names. A lab name is part of network interface names, which are limited to
// 15 characters.
var namePattern = regexp.MustCompile(`^[a-z][a-z0-9]{0,7}$`)

// Lab is a set of hosts on this machine.
type Lab struct {
	// Name identifies the lab on this machine.
	Name string `json:"name"`
	// Network is the /24 network that contains the hosts' addresses.
	Network netip.Prefix `json:"network"`
	Hosts   []Host       `json:"hosts"`
	// Key is the path of the private key that the hosts' SSH servers accept. It is empty if sshd is not
	// installed.
	Key string `json:"key,omitempty"`
}

// Host is one host of a lab.
type Host struct {
	// Name identifies the host within its lab, for example "h1".
	Name string `json:"name"`
	// Address is the host's address on the lab's network.
	Address netip.Addr `json:"address"`
	// Engine is the unix:// URL of the host's Docker engine.
	Engine string `json:"engine"`
	// SSH is the URL for reaching the engine over SSH, for example ssh://root@10.77.0.11. It is empty if sshd
	// is not installed.
	SSH string `json:"ssh,omitempty"`
	// Docker describes the host's engine.
	Docker Docker `json:"docker,omitzero"`

	lab string // the name of the lab that the host belongs to
}

// Docker describes the engine of a host. The zero value selects the version installed on this machine.
type Docker struct {
	// Newest selects the newest Docker version in Debian, which is copied from [NewestEngineImage].
	Newest bool `json:"newest,omitempty"`
	// ContainerdStore selects the containerd image store instead of the classic store. It requires Newest.
	ContainerdStore bool `json:"containerdStore,omitempty"`
	// IPv6 enables IPv6 on new networks. It requires Newest.
	IPv6 bool `json:"ipv6,omitempty"`
}

// NewestEngineImage is the image that contains the binaries of the newest Docker version. Build it with
// `images/build engine:newest`.
const NewestEngineImage = "warren/engine:newest"

// RegistryAddress returns the address on this machine that engines with [Docker.Newest] use as a mirror of
// the default registry. The engines connect to it without TLS. The lab does not run a registry itself.
func (l *Lab) RegistryAddress() netip.AddrPort { return l.Hosts[0].registryAddress() }

func (h Host) registryAddress() netip.AddrPort {
	const port = 5000
	return netip.AddrPortFrom(address(netip.PrefixFrom(h.Address, 24), bridgeLastByte), port)
}

// BinaryDirectory returns the directory that contains the binaries of the newest Docker version, including
// its command-line client. The directory only exists if a host uses that version.
func (l *Lab) BinaryDirectory() string { return l.Hosts[0].binaryDirectory() }

func (h Host) binaryDirectory() string { return filepath.Join(stateRoot, h.lab, "engine") }

// newLab validates its arguments and returns the description of a lab. It does not create any resources.
func newLab(name string, network netip.Prefix, count int) (*Lab, error) {
	if !namePattern.MatchString(name) {
		return nil, fmt.Errorf("invalid lab name %q: use up to 8 lower-case letters and digits, starting with a "+
			"letter", name)
	}
	if count < 1 || count > maxHosts {
		return nil, fmt.Errorf("a lab cannot have %d hosts: use 1 to %d", count, maxHosts)
	}
	if !network.IsValid() || !network.Addr().Is4() || network.Bits() != 24 || network != network.Masked() {
		return nil, fmt.Errorf("invalid lab network %s: use an IPv4 /24 network, such as 10.77.0.0/24", network)
	}
	l := &Lab{Name: name, Network: network}
	for i := range count {
		l.Hosts = append(l.Hosts, Host{
			Name:    "h" + strconv.Itoa(i+1),
			Address: address(network, firstHostLastByte+i),
			lab:     name,
		})
	}
	for i := range l.Hosts {
		l.Hosts[i].Engine = "unix://" + l.Hosts[i].socket()
	}
	return l, nil
}

// address returns the address in a /24 network whose last byte is number.
func address(network netip.Prefix, lastByte int) netip.Addr {
	bytes := network.Addr().As4()
	bytes[3] = byte(lastByte)
	return netip.AddrFrom4(bytes)
}

func (l *Lab) stateDir() string        { return filepath.Join(stateRoot, l.Name) }
func (l *Lab) descriptionFile() string { return filepath.Join(l.stateDir(), "lab.json") }
func (l *Lab) runDir() string          { return filepath.Join(runRoot, l.Name) }
func (l *Lab) bridge() string          { return "wh-" + l.Name }

// iptablesComment returns the comment that identifies the lab's iptables rules.
func (l *Lab) iptablesComment() string { return "warren-hosts:" + l.Name }

func (h Host) stateDir() string  { return filepath.Join(stateRoot, h.lab, h.Name) }
func (h Host) dataDir() string   { return filepath.Join(h.stateDir(), "docker") }
func (h Host) runDir() string    { return filepath.Join(runRoot, h.lab, h.Name) }
func (h Host) socket() string    { return filepath.Join(h.runDir(), "docker.sock") }
func (h Host) namespace() string { return "wh-" + h.lab + "-" + h.Name }

// link returns the name of the machine's end of the veth pair that connects the host to the bridge.
func (h Host) link() string { return h.namespace() }

// Host returns the host with the given name.
func (l *Lab) Host(name string) (Host, error) {
	i := slices.IndexFunc(l.Hosts, func(h Host) bool { return h.Name == name })
	if i < 0 {
		return Host{}, fmt.Errorf("lab %s has no host %s", l.Name, name)
	}
	return l.Hosts[i], nil
}

// Open returns the lab with the given name. If the lab does not exist, the error wraps fs.ErrNotExist.
func Open(name string) (*Lab, error) {
	l := &Lab{Name: name}
	text, err := os.ReadFile(l.descriptionFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no lab %s: %w", name, err)
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, l); err != nil {
		return nil, fmt.Errorf("%s: %w", l.descriptionFile(), err)
	}
	for i := range l.Hosts {
		l.Hosts[i].lab = name
	}
	return l, nil
}

// List returns the labs on this machine.
func List() ([]*Lab, error) {
	entries, err := os.ReadDir(stateRoot)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var labs []*Lab
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		l, openErr := Open(e.Name())
		if errors.Is(openErr, fs.ErrNotExist) {
			continue // The lab is being created or removed right now.
		}
		if openErr != nil {
			err = errors.Join(err, openErr)
			continue
		}
		labs = append(labs, l)
	}
	return labs, err
}

// save writes the lab's description, which Open reads.
func (l *Lab) save() error {
	text, err := json.MarshalIndent(l, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(l.descriptionFile(), append(text, '\n'), 0o600)
}

// Config returns the content of a stack file that lists the lab's hosts, each in its own zone.
func (l *Lab) Config() string {
	var b strings.Builder
	fmt.Fprintf(&b, `config:
  warren:protect: false
  warren:image: %s
  warren:haproxyImage: %s
  warren:application: %s
  warren:tls: "off" # The simulated network does not leave this machine.
  warren:hosts:
`, topology.LocalImage, topology.LocalHAProxyImage, topology.SampleApplicationFile)
	for i, h := range l.Hosts {
		fmt.Fprintf(&b, "    - {name: %s, zone: %c, address: %s, engine: \"%s\"}\n", h.Name, 'a'+i,
			h.Address, h.Engine)
	}
	return b.String()
}
