package hosts

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
)

// containerdConfig returns the configuration of a containerd that keeps its data in root and its runtime
// files in state, and listens on socket. Docker does not need the disabled plugins, which use fixed paths
// that belong to the machine's own containerd.
func containerdConfig(root, state, socket string) []byte {
	return fmt.Appendf(nil, `version = 2
root = %q
state = %q
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]

[grpc]
address = %q
`, root, state, socket)
}

func (h Host) containerdSocket() string { return filepath.Join(h.runDir(), "containerd.sock") }

// startContainerd starts the host's own containerd, unless it is still running because only the engine is
// being restarted.
//
// By default, dockerd uses the machine's containerd if there is one. In recent versions of Docker, a
// container with `--network host` inherits the network namespace of containerd, so it would then run on the
// real machine's network.
func (h Host) startContainerd(ctx context.Context) error {
	checkListening := func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "unix", h.containerdSocket())
		if err != nil {
			return err
		}
		return conn.Close()
	}
	if checkListening(ctx) == nil {
		return nil
	}
	config := containerdConfig(filepath.Join(h.stateDir(), "containerd"),
		filepath.Join(h.runDir(), "containerd"), h.containerdSocket())
	configPath := filepath.Join(h.stateDir(), "containerd.toml")
	if err := os.WriteFile(configPath, config, 0o600); err != nil {
		return err
	}
	return h.startDaemon(ctx, checkListening, "containerd", "--config", configPath)
}
