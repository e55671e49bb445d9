package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

// PowerOn connects a host and starts its engine and its SSH server. The engine starts the containers that
// ran when the host lost its power, as their restart policies say. A host that runs only gets its cable back.
func (l *Lab) PowerOn(ctx context.Context, h Host) error {
	if err := l.powerOn(ctx, h); err != nil {
		return fmt.Errorf("host %s of lab %s: %w", h.Name, l.Name, err)
	}
	return nil
}

func (l *Lab) powerOn(ctx context.Context, h Host) error {
	if exists(h.netFile()) && exists(h.socket()) {
		return run(ctx, "ip", "link", "set", h.link(), "up")
	}
	for _, folder := range []string{h.state(), h.run()} {
		if err := os.MkdirAll(folder, 0o700); err != nil {
			return err
		}
	}
	if err := l.plugIn(ctx, h); err != nil {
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

// PowerOff simulates a power failure of a host. First its network cable is cut, so that nobody learns of its
// end. Then all its processes are killed at once. What was on its disk stays; what was in /run is lost.
func (l *Lab) PowerOff(ctx context.Context, h Host) error {
	return errors.Join(h.Unplug(ctx), h.end(ctx), h.removeNamespace(ctx), os.RemoveAll(h.run()))
}

// Unplug pulls a host's network cable. Its processes go on.
func (h Host) Unplug(ctx context.Context) error {
	if !exists("/sys/class/net/" + h.link()) {
		return nil
	}
	return run(ctx, "ip", "link", "set", h.link(), "down")
}

// RestartEngine ends a host's engine as the machine's service manager does, and starts it again. The
// containers run or restart as the engine sees to it.
func (l *Lab) RestartEngine(ctx context.Context, h Host) error {
	const timeout = 5 * time.Minute // the engine waits for its containers, and a node may take three minutes
	err := endAll(ctx, timeout, "the end of the engine", h.engines, syscall.SIGTERM)
	if err == nil {
		err = h.startEngine(ctx)
	}
	if err != nil {
		return fmt.Errorf("host %s of lab %s: %w", h.Name, l.Name, err)
	}
	return nil
}
