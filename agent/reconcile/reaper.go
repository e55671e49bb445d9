package reconcile

import (
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
	"unsafe"
)

// Reaper reaps orphaned processes. As the first process in a container, the agent inherits processes whose
// parents have exited, such as Erlang's port mapper. They would remain as zombies unless the agent waited
// for them. The Reaper does not reap commands that were started with [Reaper.Start], so that their callers
// can get the exit status.
type Reaper struct {
	mu sync.RWMutex
	// started contains the process IDs of the commands that were started with Start and not yet waited for.
	started map[int]bool
}

// Start starts a command. The caller must wait for it with [Reaper.Wait].
func (r *Reaper) Start(cmd *exec.Cmd) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := cmd.Start(); err != nil {
		return err
	}
	if r.started == nil {
		r.started = map[int]bool{}
	}
	r.started[cmd.Process.Pid] = true
	return nil
}

// Wait waits for a command that was started with [Reaper.Start].
func (r *Reaper) Wait(cmd *exec.Cmd) error {
	err := cmd.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.started, cmd.Process.Pid)
	return err
}

// Reap reaps inherited processes as they exit. It never returns.
func (r *Reaper) Reap() {
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	for range exits {
		for r.reapOne() {
		}
	}
}

// reapOne reaps one inherited process that has exited, and reports whether there was one.
func (r *Reaper) reapOne() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	pid := peekExitedChild()
	if pid <= 0 || r.started[pid] {
		return false
	}
	_, err := syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
	return err == nil
}

// These are Linux's constants P_ALL, WEXITED and WNOWAIT for waitid(2).
const (
	pAll    = 0
	wExited = 0x00000004
	wNoWait = 0x01000000
)

// peekExitedChild returns the ID of a child process that has exited, without reaping it. It returns 0 if
// there is none.
func peekExitedChild() int {
	// info has the layout of Linux's 128-byte siginfo_t, of which only pid is needed.
	var info struct {
		signo, errno, code int32
		_                  int32
		pid                int32
		_                  [108]byte
	}
	_, _, errno := syscall.Syscall6(syscall.SYS_WAITID, pAll, 0, uintptr(unsafe.Pointer(&info)),
		syscall.WNOHANG|wExited|wNoWait, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(info.pid)
}
