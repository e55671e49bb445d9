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
	// startTimeout bounds the start of an engine or an SSH server, whose end is noticed at once. An engine with
	// many images on a busy machine took 10 s, and an SSH server more than 30 s.
	startTimeout = 2 * time.Minute
	pollInterval = 100 * time.Millisecond
)

// kept are the settings of the machine's own engine that also suit those of a lab: what its kernel and its
// file systems need.
var kept = []string{
	"storage-driver", "storage-opts", "mtu", "registry-mirrors", "insecure-registries",
}

func (h Host) startEngine(ctx context.Context) error {
	config := filepath.Join(h.state(), "daemon.json")
	if err := h.configure(config); err != nil {
		return err
	}
	docker, err := engine.Connect(topology.Host{Engine: h.Engine})
	if err != nil {
		return err
	}
	defer docker.Close()
	return h.startDaemon(ctx, docker.Ping, "dockerd", "--config-file", config,
		"--exec-root", filepath.Join(h.run(), "exec"), "--pidfile", filepath.Join(h.run(), "docker.pid"),
		"--containerd-namespace", h.namespace(), "--containerd-plugins-namespace", h.namespace()+"-plugins",
		"--host", h.Engine)
}

// configure writes the engine's settings: a few of the machine's own engine, and a folder of its own. A flag
// can't replace a setting of the file.
func (h Host) configure(path string) error {
	own := map[string]any{}
	text, err := os.ReadFile("/etc/docker/daemon.json")
	if err == nil {
		err = json.Unmarshal(text, &own)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("/etc/docker/daemon.json: %w", err)
	}
	settings := map[string]any{
		"data-root": h.data(),
		// All processes of the host's containers are in one group. A lab knows the names of its groups with
		// this driver only.
		"exec-opts": []string{"native.cgroupdriver=cgroupfs"}, "cgroup-parent": "/" + h.group(),
	}
	for _, key := range kept {
		if value, set := own[key]; set {
			settings[key] = value
		}
	}
	// Real engines have defaults of their own, which end up in every container. None may look like a change.
	settings["dns-opts"], settings["default-shm-size"] = []string{"ndots:0"}, "96M"
	settings["log-opts"] = map[string]string{"max-size": "10m", "max-file": "3", "compress": "true"}
	settings["default-ulimits"] = map[string]any{"core": map[string]any{"Name": "core", "Soft": 0, "Hard": 0}}
	h.addDockerSettings(settings)
	if text, err = json.MarshalIndent(settings, "", "  "); err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}

// addDockerSettings adds the settings that h.Docker asks for.
func (h Host) addDockerSettings(settings map[string]any) {
	if h.Docker.Newest {
		registry := h.registryAddress().String()
		settings["registry-mirrors"] = []string{"http://" + registry}
		settings["insecure-registries"] = []string{registry}
		settings["features"] = map[string]bool{"containerd-snapshotter": h.Docker.ContainerdStore}
	}
	if h.Docker.ContainerdStore {
		delete(settings, "storage-driver")
		delete(settings, "storage-opts")
	}
	if h.Docker.IPv6 {
		settings["default-network-opts"] = map[string]any{
			"bridge": map[string]string{"com.docker.network.enable_ipv6": "true"},
		}
	}
}

// group returns the control group of all containers of the host.
func (h Host) group() string { return filepath.Join("warren-hosts", h.lab, h.Name) }

// startDaemon starts a program in the host's network that outlives this one, and waits until it is ready.
func (h Host) startDaemon(
	ctx context.Context, ready func(context.Context) error, name string, args ...string,
) error {
	log := filepath.Join(h.state(), filepath.Base(name)+".log")
	file, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := closeOnExec(); err != nil {
		return err
	}
	// Without a context: it goes on when this program ends.
	command := exec.Command("nsenter", append([]string{"--net=" + h.netFile(), name}, args...)...) //nolint:noctx
	command.Dir, command.Stdout, command.Stderr = "/", file, file
	if h.Docker.Newest {
		// The minimum version of the API is the one that Docker 29 has.
		command.Env = append(command.Environ(), "PATH="+h.programDirectory()+":"+os.Getenv("PATH"),
			"DOCKER_MIN_API_VERSION=1.44")
	}
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := command.Start(); err != nil {
		return err
	}
	ended := make(chan struct{})
	go func() { _ = command.Wait(); close(ended) }() // ProcessState says how
	return wait.Within(ctx, startTimeout, pollInterval, filepath.Base(name), func(ctx context.Context) error {
		select {
		case <-ended:
			return wait.Abort(fmt.Errorf("it ended (%s), as %s tells", command.ProcessState, log))
		default:
			return ready(ctx)
		}
	})
}

// closeOnExec keeps the files that this program has inherited away from the programs that it starts.
// Otherwise a lock of the caller, for example, would be held as long as the host exists.
func closeOnExec() error {
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return err
	}
	for _, entry := range open {
		descriptor, err := strconv.Atoi(entry.Name())
		if err == nil && descriptor > int(os.Stderr.Fd()) {
			syscall.CloseOnExec(descriptor)
		}
	}
	return nil
}

// Dial returns nil if something listens at a host's port.
func (h Host) Dial(ctx context.Context, port int) error {
	dialer := net.Dialer{Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(h.Address.String(), strconv.Itoa(port)))
	if err != nil {
		return err
	}
	return conn.Close()
}
