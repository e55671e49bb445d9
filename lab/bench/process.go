package bench

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// execution describes a program that has run to its end.
type execution struct {
	took time.Duration
	// peakBytes is the peak resident memory of the program together with its child processes.
	peakBytes float64
	stdout    string
}

// memoryInterval is the time between two readings of a program's memory.
const memoryInterval = 25 * time.Millisecond

// execute runs a program in the installation's directory. An exit status other than 0 is an error.
func (w installation) execute(ctx context.Context, program string, args ...string) (execution, error) {
	command := exec.CommandContext(ctx, program, args...)
	command.Dir = w.dir
	command.Env = append(command.Environ(), w.env...)
	// In a new session, the command cannot reuse the SSH logins of the previous command. It also does not
	// receive a Ctrl-C from the terminal, so the interrupt is forwarded.
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGINT) }
	var stdout, stderr bytes.Buffer
	command.Stdout, command.Stderr = &stdout, &stderr

	began := time.Now()
	if err := command.Start(); err != nil {
		return execution{}, err
	}
	exited := make(chan error)
	go func() { exited <- command.Wait() }()
	// The resource usage that Wait reports is no substitute. It omits all children but the largest, and is never
	// lower than the memory of the process that has started the program.
	var peak float64
	for {
		peak = max(peak, peakOfTree(fmt.Sprint(command.Process.Pid)))
		select {
		case <-time.After(memoryInterval):
		case err := <-exited:
			if err != nil {
				return execution{}, fmt.Errorf("%s %s: %w\n%s%s", filepath.Base(program), args[0], err, &stdout, &stderr)
			}
			return execution{took: time.Since(began), peakBytes: peak, stdout: stdout.String()}, nil
		}
	}
}

// peakOfTree adds up the peak resident memory of a process and of its living descendants, in bytes. A process
// that has just exited counts as 0.
func peakOfTree(pid string) float64 {
	status, _ := os.ReadFile(filepath.Join("/proc", pid, "status"))
	total := peakInStatus(string(status))
	lists, _ := filepath.Glob(filepath.Join("/proc", pid, "task", "*", "children"))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			total += peakOfTree(child)
		}
	}
	return total
}

// peakInStatus returns the peak resident memory in the text of /proc/PID/status in bytes, or else 0.
func peakInStatus(status string) float64 {
	_, line, _ := strings.Cut(status, "VmHWM:")
	var kib float64
	_, _ = fmt.Sscanf(line, "%g kB", &kib)
	return kib * 1024
}
