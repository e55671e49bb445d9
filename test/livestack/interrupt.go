//go:build cluster

package livestack

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
	"testing"
)

// removals are what an interrupt must remove before the tests' process ends: Go runs no t.Cleanup then.
var removals struct {
	sync.Mutex
	next int
	all  map[int]func()
	// received gets the interrupts while there is something to remove. Other tests may want them.
	received chan os.Signal
}

// CleanUp calls remove when a test ends, also if an interrupt ends it.
func CleanUp(t *testing.T, remove func()) {
	removals.Lock()
	defer removals.Unlock()
	if len(removals.all) == 0 {
		removals.all, removals.received = map[int]func(){}, make(chan os.Signal, 1)
		signal.Notify(removals.received, os.Interrupt, syscall.SIGTERM)
		go removeAll(removals.received)
	}
	removals.next++
	id := removals.next
	remove = sync.OnceFunc(remove) // an interrupt meanwhile waits for the removal that is under way
	removals.all[id] = remove
	t.Cleanup(func() {
		remove()
		removals.Lock()
		defer removals.Unlock()
		delete(removals.all, id)
		if len(removals.all) == 0 {
			signal.Stop(removals.received)
			close(removals.received)
		}
	})
}

// removeAll waits for an interrupt, removes everything and ends the process. It returns if the channel is
// closed.
func removeAll(received <-chan os.Signal) {
	if _, interrupted := <-received; !interrupted {
		return
	}
	removals.Lock() // for good: no test may end, or make more, meanwhile
	killDescendants(os.Getpid())
	var removing sync.WaitGroup
	for _, remove := range removals.all {
		removing.Go(remove)
	}
	removing.Wait()
	os.Exit(1)
}

// killDescendants kills all that a process has started, directly or not. A deployment that goes on would make
// again what is removed.
func killDescendants(pid int) {
	for _, child := range children(pid) {
		_ = syscall.Kill(child, syscall.SIGSTOP) // an error says that it has just ended
		killDescendants(child)
		_ = syscall.Kill(child, syscall.SIGKILL)
	}
}
