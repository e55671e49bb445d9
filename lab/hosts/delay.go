package hosts

import (
	"context"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/internal/wait"
	"warren/topology"
)

// delayScript delays the packets that a host receives, and the packets that it sends to the address $1, by
// the duration $0. It uses the netfault command, because not every kernel has netem.
const delayScript = `set -e
iptables -w -t mangle -I PREROUTING -i eth0 -j NFQUEUE --queue-num 77 --queue-bypass
iptables -w -t mangle -I POSTROUTING -d "$1" -j NFQUEUE --queue-num 77 --queue-bypass
exec netfault 77 delay "$0"`

// Delay adds roundTrip to the round-trip time between any two hosts, and between this machine and each
// host. It lasts until a host is powered off or the lab is removed. Delay needs the hosts' SSH servers to
// verify its effect, and [topology.NetworkToolsImage] on this machine.
func (l *Lab) Delay(ctx context.Context, roundTrip time.Duration) error {
	if err := l.Load(ctx, topology.NetworkToolsImage); err != nil {
		return err
	}
	return parallel.Each(l.Hosts, func(h Host) error { return l.delayHost(ctx, h, roundTrip) })
}

func (l *Lab) delayHost(ctx context.Context, h Host, roundTrip time.Duration) error {
	docker, err := engine.Connect(topology.Host{Engine: h.Engine})
	if err != nil {
		return err
	}
	defer docker.Close()
	if err := docker.CheckHostNetwork(ctx, h.Address.String()); err != nil {
		return fmt.Errorf("host %s: %w", h.Name, err)
	}
	thisMachine := address(l.Network, bridgeLastByte)
	config := &container.Config{
		Image:      topology.NetworkToolsImage,
		Entrypoint: []string{"bash", "-c", delayScript, (roundTrip / 2).String(), thisMachine.String()},
		// With one thread, netfault takes less CPU time away from whatever is being measured.
		Env: []string{"GOMAXPROCS=1"},
	}
	hostConfig := &container.HostConfig{NetworkMode: "host", CapAdd: []string{"NET_ADMIN"}}
	if _, err := docker.RunDetached(ctx, config, hostConfig); err != nil {
		return fmt.Errorf("delaying the packets of host %s: %w", h.Name, err)
	}

	isDelayed := func(ctx context.Context) error {
		start := time.Now()
		if err := h.Dial(ctx, sshPort); err != nil {
			return err
		}
		if took := time.Since(start); took < roundTrip {
			return fmt.Errorf("connecting takes only %s", took)
		}
		return nil
	}
	return wait.Within(ctx, time.Minute, 100*time.Millisecond, "the delay on host "+h.Name, isDelayed)
}
