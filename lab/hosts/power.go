package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

// PowerOn connects a host to the network and starts its Docker engine and SSH server. The engine restarts
// the containers that were running when the host lost power, according to their restart policies. If the
// host is already running, PowerOn only reconnects it.
func (l *Lab) PowerOn(ctx context.Context, h Host) error {
	if err := l.powerOn(ctx, h); err != nil {
		return fmt.Errorf("host %s of lab %s: %w", h.Name, l.Name, err)
	}
	return nil
}

func (l *Lab) powerOn(ctx context.Context, h Host) error {
	if exists(h.namespaceFile()) && exists(h.socket()) {
		return run(ctx, "ip", "link", "set", h.link(), "up")
	}
	for _, dir := range []string{h.stateDir(), h.runDir()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
	}
	if err := l.connectToBridge(ctx, h); err != nil {
		return err
	}
	if err := h.startEngine(ctx); err != nil {
		return err
	}
	if h.SSH == "" {
		return nil
	}
	return h.startSSH(ctx)
}

// PowerOff simulates a power failure of a host. It disconnects the host first, so that no peer is notified
// of closed connections, and then kills all its processes at once. The host's disk is preserved, but its
// files in /run are lost. Every step is attempted even if an earlier step fails.
func (l *Lab) PowerOff(ctx context.Context, h Host) error {
	return errors.Join(h.Unplug(ctx), h.kill(ctx), h.removeNamespace(ctx), os.RemoveAll(h.runDir()))
}

// Unplug disconnects a host from the network. Its processes keep running.
func (h Host) Unplug(ctx context.Context) error {
	found, err := linkExists(h.link())
	if err != nil {
		return err
	}
	if !found {
		return nil
	}
	return run(ctx, "ip", "link", "set", h.link(), "down")
}

// RestartEngine stops a host's Docker engine with SIGTERM, as a service manager would, and starts it again.
// The engine decides whether the containers keep running or restart.
func (l *Lab) RestartEngine(ctx context.Context, h Host) error {
	// The engine waits for its containers to stop, and a RabbitMQ node may need three minutes to shut down.
	const timeout = 5 * time.Minute
	if err := signalAndWait(ctx, timeout, "the Docker engine to exit", h.enginePIDs,
		syscall.SIGTERM); err != nil {
		return fmt.Errorf("stopping the engine on host %s of lab %s: %w", h.Name, l.Name, err)
	}
	if err := h.startEngine(ctx); err != nil {
		return fmt.Errorf("starting the engine on host %s of lab %s: %w", h.Name, l.Name, err)
	}
	return nil
}
