package hosts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"warren/internal/engine"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// startTimeout is how long a Docker engine or an SSH server may take to start. If the process exits, the
	// wait ends immediately. On a busy machine, an engine with many images took 10 s and an SSH server more
	// than 30 s.
	startTimeout = 2 * time.Minute
	pollInterval = 100 * time.Millisecond
)

// inheritedSettings lists the daemon.json settings that the engine of a simulated host copies from the
// engine of the real machine, because they depend on the machine's network. The storage driver is not copied,
// because an engine chooses the fastest driver that works.
var inheritedSettings = []string{"mtu", "registry-mirrors", "insecure-registries"}

func (h Host) startEngine(ctx context.Context) error {
	if err := h.startContainerd(ctx); err != nil {
		return err
	}
	configPath := filepath.Join(h.stateDir(), "daemon.json")
	if err := h.writeDaemonConfig(configPath); err != nil {
		return err
	}
	docker, err := engine.Connect(topology.Host{Engine: h.Engine})
	if err != nil {
		return err
	}
	defer docker.Close()
	return h.startDaemon(ctx, docker.Ping, "dockerd", "--config-file", configPath,
		"--exec-root", filepath.Join(h.runDir(), "exec"), "--pidfile", filepath.Join(h.runDir(), "docker.pid"),
		"--containerd-namespace", h.namespace(), "--containerd-plugins-namespace", h.namespace()+"-plugins",
		"--containerd", h.containerdSocket(), "--host", h.Engine)
}

// writeDaemonConfig writes the engine's daemon.json to path. It contains the inherited settings and the
// host's own data directory. The engine cannot use the machine's /etc/docker/daemon.json, because a dockerd
// flag cannot override a setting in that file.
func (h Host) writeDaemonConfig(path string) error {
	machineSettings := map[string]any{}
	text, err := os.ReadFile("/etc/docker/daemon.json")
	if err == nil {
		err = json.Unmarshal(text, &machineSettings)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("/etc/docker/daemon.json: %w", err)
	}
	settings := map[string]any{
		"data-root": h.dataDir(),
		// Put the processes of all the host's containers under one control group. The group names are only
		// predictable with the cgroupfs driver.
		"exec-opts": []string{"native.cgroupdriver=cgroupfs"}, "cgroup-parent": "/" + h.cgroup(),
	}
	for _, key := range inheritedSettings {
		if value, set := machineSettings[key]; set {
			settings[key] = value
		}
	}
	// Engines in production often have settings that Docker adds to every container. Configure some here, so
	// that the tests show that Warren does not mistake them for changes to its containers.
	settings["dns-opts"] = []string{"ndots:0"}
	settings["default-shm-size"] = "96M"
	settings["log-opts"] = map[string]string{"max-size": "10m", "max-file": "3", "compress": "true"}
	settings["default-ulimits"] = map[string]any{"core": map[string]any{"Name": "core", "Soft": 0, "Hard": 0}}
	h.addDockerSettings(settings)
	if text, err = json.MarshalIndent(settings, "", "  "); err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}

// addDockerSettings adds the settings that implement the options in h.Docker.
func (h Host) addDockerSettings(settings map[string]any) {
	if h.Docker.Newest {
		registry := h.registryAddress().String()
		settings["registry-mirrors"] = []string{"http://" + registry}
		settings["insecure-registries"] = []string{registry}
		settings["features"] = map[string]bool{"containerd-snapshotter": h.Docker.ContainerdStore}
	}
	if h.Docker.IPv6 {
		settings["default-network-opts"] = map[string]any{
			"bridge": map[string]string{"com.docker.network.enable_ipv6": "true"},
		}
	}
}

// cgroup returns the parent control group of the host's containers.
func (h Host) cgroup() string { return filepath.Join("warren-hosts", h.lab, h.Name) }

// startDaemon starts a daemon in the host's network namespace and waits until ready returns nil. The daemon
// keeps running after this process exits.
func (h Host) startDaemon(
	ctx context.Context, ready func(context.Context) error, name string, args ...string,
) error {
	logPath := filepath.Join(h.stateDir(), filepath.Base(name)+".log")
	file, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := closeOnExec(); err != nil {
		return err
	}
	// The command has no context, because the daemon must outlive this process.
	nsenterArgs := append([]string{"--net=" + h.namespaceFile(), name}, args...)
	command := exec.Command("nsenter", nsenterArgs...) //nolint:noctx
	command.Dir = "/"
	command.Stdout = file
	command.Stderr = file
	if h.Docker.Newest {
		// Require the same minimum API version as Docker 29.
		command.Env = append(command.Environ(), "PATH="+h.binaryDirectory()+":"+os.Getenv("PATH"),
			"DOCKER_MIN_API_VERSION=1.44")
	}
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := command.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = command.Wait() // The exit status is read from ProcessState.
		close(exited)
	}()
	return wait.Within(ctx, startTimeout, pollInterval, filepath.Base(name), func(ctx context.Context) error {
		select {
		case <-exited:
			return wait.Abort(fmt.Errorf("the process exited (%s): see %s", command.ProcessState, logPath))
		default:
			return ready(ctx)
		}
	})
}

// closeOnExec marks all open file descriptors except the standard three as close-on-exec, so that a daemon
// does not inherit them. Otherwise, if this process had inherited a locked file from its parent, for
// example, the daemon would hold the lock for as long as the simulated host exists.
func closeOnExec() error {
	descriptors, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return err
	}
	for _, entry := range descriptors {
		descriptor, err := strconv.Atoi(entry.Name())
		if err == nil && descriptor > int(os.Stderr.Fd()) {
			syscall.CloseOnExec(descriptor)
		}
	}
	return nil
}

// Dial opens and closes a TCP connection to a port of the host. It returns nil if the port accepts
// connections.
func (h Host) Dial(ctx context.Context, port int) error {
	dialer := net.Dialer{Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(h.Address.String(), strconv.Itoa(port)))
	if err != nil {
		return err
	}
	return conn.Close()
}
