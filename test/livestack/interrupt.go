//go:build cluster

package livestack

import (
	"fmt"
	"os"
	"os/signal"
	"runtime/pprof"
	"sync"
	"syscall"
	"testing"
	"time"
)

// cleanups contains the functions that must run if the test process is interrupted or times out, because Go
// does not run t.Cleanup in those cases.
var cleanups struct {
	sync.Mutex
	// next is the ID of the most recently registered function. all contains the registered functions by ID.
	next int
	all  map[int]func()
	// interrupts is subscribed to signals only while cleanups are registered, because other tests may handle
	// signals themselves.
	interrupts chan os.Signal
}

// CleanUp calls remove when the test ends, even if it ends because of an interrupt or a timeout.
func CleanUp(t *testing.T, remove func()) {
	cleanups.Lock()
	defer cleanups.Unlock()
	if len(cleanups.all) == 0 {
		cleanups.all = map[int]func(){}
		cleanups.interrupts = make(chan os.Signal, 1)
		signal.Notify(cleanups.interrupts, os.Interrupt, syscall.SIGTERM)
		go cleanUpOnAbort(cleanups.interrupts, shortlyBeforeTimeout(t))
	}
	cleanups.next++
	id := cleanups.next
	// With OnceFunc, an interrupt waits for a removal that is already running instead of starting a second
	// one.
	remove = sync.OnceFunc(remove)
	cleanups.all[id] = remove
	t.Cleanup(func() {
		remove()
		cleanups.Lock()
		defer cleanups.Unlock()
		delete(cleanups.all, id)
		if len(cleanups.all) == 0 {
			signal.Stop(cleanups.interrupts)
			close(cleanups.interrupts)
		}
	})
}

// cleanUpTime is the time that is reserved for the cleanups before `go test` would abort the process.
const cleanUpTime = 2 * time.Minute

// engineSettleTime is how long the cleanups wait after the test's processes have been killed. An engine
// finishes creating a container even if its client is gone, and has no way to list such requests.
const engineSettleTime = 5 * time.Second

// shortlyBeforeTimeout returns a channel that receives a value when only the time for the cleanups is left
// until the timeout of `go test`. It returns nil if there is no timeout.
func shortlyBeforeTimeout(t *testing.T) <-chan time.Time {
	deadline, ok := t.Deadline()
	if !ok {
		return nil
	}
	remaining := time.Until(deadline)
	return time.After(remaining - min(cleanUpTime, remaining/2))
}

// cleanUpOnAbort waits for an interrupt or the timeout, runs all cleanups and exits the process. It returns
// if the interrupts channel is closed first.
func cleanUpOnAbort(interrupts <-chan os.Signal, timeout <-chan time.Time) {
	select {
	case _, interrupted := <-interrupts:
		if !interrupted {
			return
		}
	case <-timeout:
		// `go test` will not get to print the goroutines, which show what the test was waiting for.
		const withFullStacks = 2
		fmt.Fprintln(os.Stderr, "The test is about to time out. Its goroutines are:")
		_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, withFullStacks)
	}
	cleanups.Lock() // Never unlock, so that no test can finish or register another cleanup.
	killDescendants(os.Getpid())
	time.Sleep(engineSettleTime)
	var removing sync.WaitGroup
	for _, remove := range cleanups.all {
		removing.Go(remove)
	}
	removing.Wait()
	os.Exit(1)
}

// killDescendants kills all direct and indirect children of a process. It is called before the cleanups,
// because a `pulumi up` that kept running would recreate the Docker objects that they remove.
func killDescendants(pid int) {
	for _, child := range children(pid) {
		// Suspend the child first, so that it cannot start more processes. An error means that it has just
		// exited.
		_ = syscall.Kill(child, syscall.SIGSTOP)
		killDescendants(child)
		_ = syscall.Kill(child, syscall.SIGKILL)
	}
}
