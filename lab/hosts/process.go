package hosts

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// process describes a running process, as read from /proc.
type process struct {
	pid, parentPID int
	// args is the command line of the process.
	args []string
}

// hostDaemons lists the executables that make up a host. Other processes, such as a Docker client, may have
// a host's directory on their command line without belonging to the host.
var hostDaemons = []string{
	"nsenter", "dockerd", "containerd", "containerd-shim", "containerd-shim-runc-v2", "docker-proxy", "runc",
	"fuse-overlayfs", "sshd",
}

// processes returns the PIDs of the host's daemons and all their descendants.
func (h Host) processes() ([]int, error) {
	all, err := allProcesses()
	if err != nil {
		return nil, err
	}
	return h.selectProcesses(all), nil
}

// enginePIDs returns the PID of the host's Docker engine, or an empty list if the engine is not running.
func (h Host) enginePIDs() ([]int, error) {
	all, err := allProcesses()
	if err != nil {
		return nil, err
	}
	var pids []int
	for _, p := range all {
		if len(p.args) > 0 && filepath.Base(p.args[0]) == "dockerd" && h.owns(p) {
			pids = append(pids, p.pid)
		}
	}
	return pids, nil
}

// selectProcesses picks the host's processes from the given list. It returns the PIDs of the host's
// daemons, followed by the PIDs of their descendants.
func (h Host) selectProcesses(all []process) []int {
	var pids []int
	for _, p := range all {
		if h.owns(p) {
			pids = append(pids, p.pid)
		}
	}
	for i := 0; i < len(pids); i++ {
		for _, p := range all {
			if p.parentPID == pids[i] && !slices.Contains(pids, p.pid) {
				pids = append(pids, p.pid)
			}
		}
	}
	return pids
}

// owns reports whether the command line of p identifies it as one of the host's daemons.
func (h Host) owns(p process) bool {
	line := strings.Join(p.args, " ") + " "
	// sshd replaces its command line with "sshd: /usr/sbin/sshd -D ...", so the name may end with a colon.
	name, _, _ := strings.Cut(line, " ")
	if !slices.Contains(hostDaemons, filepath.Base(strings.TrimSuffix(name, ":"))) {
		return false
	}
	for _, mark := range []string{h.stateDir() + "/", h.runDir() + "/", " " + h.namespace() + " ",
		h.namespaceFile() + " "} {
		if strings.Contains(line, mark) {
			return true
		}
	}
	return false
}

func allProcesses() ([]process, error) {
	dirs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	var all []process
	for _, dir := range dirs {
		pid, err := strconv.Atoi(filepath.Base(dir))
		if err != nil {
			continue
		}
		stat, statErr := os.ReadFile(filepath.Join(dir, "stat"))
		line, lineErr := os.ReadFile(filepath.Join(dir, "cmdline"))
		state, parent, ok := parseStat(string(stat))
		if statErr != nil || lineErr != nil || !ok || state == "Z" {
			// The process has exited. State "Z" is a zombie.
			continue
		}
		var args []string
		for _, arg := range bytes.Split(bytes.TrimRight(line, "\x00"), []byte{0}) {
			args = append(args, string(arg))
		}
		all = append(all, process{pid, parent, args})
	}
	return all, nil
}

// parseStat extracts the state and the parent PID from the content of /proc/PID/stat. These fields follow
// the process name, which may contain any character, so parsing starts at the last closing parenthesis.
func parseStat(stat string) (state string, parent int, ok bool) {
	_, afterName, found := strings.Cut(stat[max(0, strings.LastIndexByte(stat, ')')):], ") ")
	fields := strings.Fields(afterName)
	if !found || len(fields) < 2 {
		return "", 0, false
	}
	parent, err := strconv.Atoi(fields[1])
	return fields[0], parent, err == nil
}
