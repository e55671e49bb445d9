//go:build cluster

package livestack

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
	"testing"
)

// cleanups contains the functions that must run if the test process is interrupted, because Go does not run
// t.Cleanup in that case.
var cleanups struct {
	sync.Mutex
	// next is the ID of the most recently registered function. all contains the registered functions by ID.
	next int
	all  map[int]func()
	// interrupts is subscribed to signals only while cleanups are registered, because other tests may handle
	// signals themselves.
	interrupts chan os.Signal
}

// CleanUp calls remove when the test ends, even if it ends because of an interrupt.
func CleanUp(t *testing.T, remove func()) {
	cleanups.Lock()
	defer cleanups.Unlock()
	if len(cleanups.all) == 0 {
		cleanups.all = map[int]func(){}
		cleanups.interrupts = make(chan os.Signal, 1)
		signal.Notify(cleanups.interrupts, os.Interrupt, syscall.SIGTERM)
		go cleanUpOnInterrupt(cleanups.interrupts)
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

// cleanUpOnInterrupt waits for an interrupt, runs all cleanups and exits the process. It returns if the
// channel is closed first.
func cleanUpOnInterrupt(interrupts <-chan os.Signal) {
	if _, interrupted := <-interrupts; !interrupted {
		return
	}
	cleanups.Lock() // Never unlock, so that no test can finish or register another cleanup.
	killDescendants(os.Getpid())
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
