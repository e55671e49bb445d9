package hosts

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/gofrs/flock"

	"warren/internal/parallel"
)

// checkMachine returns an error unless the given user can create and remove labs on the given operating
// system.
func checkMachine(system string, userID int) error {
	const reason = "because they need network namespaces and their own Docker engines"
	switch {
	case system != "linux":
		return fmt.Errorf("simulated hosts require Linux, %s: use a Linux virtual machine", reason)
	case userID != 0:
		return fmt.Errorf("simulated hosts require root, %s", reason)
	}
	return nil
}

// Up creates a lab of count hosts. If network is the zero value, Up chooses a free network. engines[i]
// configures the Docker engine of host i. Hosts without an entry in engines run the Docker version that is
// installed on this machine. If Up fails or ctx is cancelled, it removes everything that it has created.
func Up(
	ctx context.Context, name string, network netip.Prefix, count int, engines ...Docker,
) (_ *Lab, err error) {
	if err := checkMachine(runtime.GOOS, os.Geteuid()); err != nil {
		return nil, err
	}
	for _, needed := range []struct{ command, debianPackage string }{
		{"ip", "iproute2"}, {"iptables", "iptables"}, {"nsenter", "util-linux"}, {"dockerd", "docker.io"},
		{"containerd", "containerd"},
	} {
		if _, err := exec.LookPath(needed.command); err != nil {
			return nil,
				fmt.Errorf("cannot find the command %s: install the package %s", needed.command, needed.debianPackage)
		}
	}
	l, err := reserveLab(ctx, name, network, count)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Down(context.WithoutCancel(ctx)))
		}
	}()
	if err := l.chooseEngines(ctx, engines); err != nil {
		return nil, err
	}
	if err := l.generateKeys(ctx); err != nil {
		return nil, err
	}
	if err := l.save(); err != nil {
		return nil, err
	}
	if err := l.createNetwork(ctx); err != nil {
		return nil, err
	}
	return l, parallel.Each(l.Hosts, func(h Host) error { return l.PowerOn(ctx, h) })
}

// chooseEngines assigns engines[i] to host i. If a host is to run the newest Docker version, chooseEngines
// also copies that version's binaries out of the image NewestEngineImage.
func (l *Lab) chooseEngines(ctx context.Context, engines []Docker) error {
	needsNewest := false
	for i := range min(len(engines), len(l.Hosts)) {
		l.Hosts[i].Docker = engines[i]
		needsNewest = needsNewest || engines[i].Newest
	}
	if !needsNewest {
		return nil
	}
	created, err := commandOutput(ctx, "docker", "create", "--pull", "never", NewestEngineImage)
	if err != nil {
		return fmt.Errorf("%w: run `images/build engine:newest` first", err)
	}
	id := strings.TrimSpace(created)
	copyErr := run(ctx, "docker", "cp", id+":/engine", l.BinaryDirectory())
	return errors.Join(copyErr, run(context.WithoutCancel(ctx), "docker", "rm", id))
}

// reserveLab reserves the lab's name and network, and writes the description that Down uses to find the
// lab's resources.
func reserveLab(ctx context.Context, name string, network netip.Prefix, count int) (*Lab, error) {
	if err := os.MkdirAll(stateRoot, 0o711); err != nil {
		return nil, err
	}
	lock := flock.New(filepath.Join(stateRoot, "lock"))
	if err := lock.Lock(); err != nil {
		return nil, err
	}
	defer lock.Close()
	if !network.IsValid() {
		var err error
		if network, err = freeNetwork(); err != nil {
			return nil, err
		}
	}
	l, err := newLab(name, network, count)
	if err != nil {
		return nil, err
	}
	taken, err := inUse(network)
	if err != nil {
		return nil, err
	}
	if taken {
		return nil, fmt.Errorf("the network %s is in use on this machine: choose another network", network)
	}

	err = os.Mkdir(l.stateDir(), 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("lab %s already exists: remove it with `warren-lab hosts down %s`, or choose "+
			"another name", name, name)
	}
	if err != nil {
		return nil, err
	}
	return l, errors.Join(l.save(), context.Cause(ctx))
}

// freeNetwork returns a /24 network in 10.77.0.0/16 that is not in use on this machine.
func freeNetwork() (netip.Prefix, error) {
	for i := range 256 {
		network := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 77, byte(i), 0}), 24)
		if taken, err := inUse(network); err != nil || !taken {
			return network, err
		}
	}
	return netip.Prefix{},
		errors.New("all networks in 10.77.0.0/16 are in use on this machine: specify another network")
}

// inUse reports whether network overlaps the network of a lab or of an interface on this machine.
func inUse(network netip.Prefix) (bool, error) {
	labs, err := List()
	if err != nil {
		return false, err
	}
	for _, l := range labs {
		if l.Network.Overlaps(network) {
			return true, nil
		}
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return false, err
	}
	for _, a := range addresses {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Overlaps(network) {
			return true, nil
		}
	}
	return false, nil
}
