package bench

import (
	"bufio"
	"fmt"
	"os"
	"runtime"
	"strings"
)

// Machine describes the machine that ran the benchmarks.
type Machine struct {
	CPU   string `json:"cpu"`
	Cores int    `json:"cores"`
	// Memory is in bytes.
	Memory int64 `json:"memoryBytes"`
	// OS is the name of the Linux distribution, and Go is the Go version.
	OS string `json:"os"`
	Go string `json:"goVersion"`
}

// String returns a one-line description of the machine.
func (m Machine) String() string {
	return fmt.Sprintf("%d cores (%s), %.0f GiB of memory, %s", m.Cores, m.CPU, float64(m.Memory)/(1<<30), m.OS)
}

// describeMachine reads the machine's description from Linux system files. Fields that are not available
// are left empty.
func describeMachine() Machine {
	m := Machine{Cores: runtime.NumCPU(), Go: runtime.Version(),
		CPU: readField("/proc/cpuinfo", "model name", ":"),
		OS:  strings.Trim(readField("/etc/os-release", "PRETTY_NAME", "="), `"`)}
	var kilobytes int64
	if _, err := fmt.Sscanf(readField("/proc/meminfo", "MemTotal", ":"), "%d kB", &kilobytes); err == nil {
		m.Memory = kilobytes << 10
	}
	return m
}

// readField finds the first line of a file that starts with key and separator, such as "MemTotal: 16 kB",
// and returns the rest of that line without surrounding spaces. It returns an empty string if the file or
// the key is missing.
func readField(path, key, separator string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		name, value, found := strings.Cut(lines.Text(), separator)
		if found && strings.TrimSpace(name) == key {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// loadAverage returns the one-minute load average, or 0 if it is not available.
func loadAverage() float64 {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return 0
	}
	var load float64
	if _, err := fmt.Sscan(string(text), &load); err != nil {
		return 0
	}
	return load
}

// cpuUsage calls work and returns the machine's CPU utilization during the call, in percent. It returns 0
// if the utilization is not available.
func cpuUsage(work func()) float64 {
	// ticks returns the CPU time since boot, in clock ticks: the busy time, and the total including idle time.
	ticks := func() (used, all float64) {
		var user, nice, system, idle, ioWait, interrupts, softInterrupts float64
		_, _ = fmt.Sscan(readField("/proc/stat", "cpu", " "),
			&user, &nice, &system, &idle, &ioWait, &interrupts, &softInterrupts)
		used = user + nice + system + interrupts + softInterrupts
		return used, used + idle + ioWait
	}
	usedBefore, allBefore := ticks()
	work()
	used, all := ticks()
	return 100 * (used - usedBefore) / max(1, all-allBefore)
}
