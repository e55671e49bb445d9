//go:build cluster

package busy

import (
	"bufio"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"warren/internal/english"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// journal collects descriptions of events from several goroutines.
type journal struct {
	mu      sync.Mutex
	entries []string
}

func (j *journal) add(entry string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entries = append(j.entries, entry)
}

// take removes all entries and returns them.
func (j *journal) take() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	entries := j.entries
	j.entries = nil
	return entries
}

// watchExits records the name of each node's or load balancer's container that exits before the test ends.
// If a process is killed, the entry also says so, and therefore differs from that of an orderly exit.
func watchExits(t *testing.T, c *cluster.Cluster) *journal {
	const killed = "137" // This is the exit status after SIGKILL.
	stream := c.Docker().Events(t.Context(), client.EventsListOptions{
		Filters: client.Filters{}.Add("label", topology.StackLabel(c.Stack())).
			Add("event", string(events.ActionDie), string(events.ActionOOM)),
	})
	exits := &journal{}
	go func() {
		for {
			select {
			case event := <-stream.Messages:
				name, role := event.Actor.Attributes["name"], event.Actor.Attributes[topology.LabelRole]
				switch {
				case role != topology.RoleNode && role != topology.RoleLoadBalancer:
				case event.Action == events.ActionOOM:
					exits.add(name + " (out of memory)")
				case event.Actor.Attributes["exitCode"] == killed:
					exits.add(name + " (killed)")
				default:
					exits.add(name)
				}
			case err := <-stream.Err:
				exits.add(fmt.Sprintf("unknown, because the engine's events cannot be read: %v", err))
				return
			}
		}
	}()
	return exits
}

// memoryScript prints a container's memory in bytes for each line of its input. It counts what the kernel
// cannot reclaim, and kills the container for: the anonymous and the shared memory of all processes,
// including any command-line tools. The two files belong to versions 1 and 2 of cgroups.
const memoryScript = `
file=/sys/fs/cgroup/memory/memory.stat
[ -e $file ] || file=/sys/fs/cgroup/memory.stat
while read -r _; do
	sum=0
	while read -r key bytes; do
		case $key in rss | anon | shmem) sum=$((sum + bytes)) ;; esac
	done <$file
	echo $sum
done`

// sampleInterval is the time between two samples of a node's memory. The engine's own statistics are too
// coarse, because they are only collected once a second.
const sampleInterval = 50 * time.Millisecond

// sampleMemory samples the memory of a node's container, in bytes. The returned function stops the sampling
// and returns the samples, the first of which was taken before sampleMemory returned.
func sampleMemory(t *testing.T, c *cluster.Cluster, node topology.NodeOutput) (stop func() []int64) {
	t.Helper()
	shell, err := c.Docker().Pipe(t.Context(), node.Container, "bash", "-c", memoryScript)
	require.NoError(t, err)
	var samples []int64
	output := bufio.NewReader(shell)
	sample := func() error {
		if _, err := fmt.Fprintln(shell); err != nil {
			return err
		}
		var bytes int64
		if _, err := fmt.Fscanln(output, &bytes); err != nil {
			return err
		}
		samples = append(samples, bytes)
		return nil
	}
	require.NoError(t, sample())
	require.Positive(t, samples[0], "the memory of %s", node.Name)

	ctx, cancel := context.WithCancel(t.Context())
	var sampler errgroup.Group
	sampler.Go(func() error {
		defer shell.Close()
		for wait.Sleep(ctx, sampleInterval) == nil {
			if err := sample(); err != nil {
				return err
			}
		}
		return sample()
	})
	return func() []int64 {
		cancel()
		assert.NoError(t, sampler.Wait(), "sampling the memory of %s", node.Name)
		return samples
	}
}

// assertSmallRise asserts that a node's memory has not risen by more than a tenth of its limit.
//
// The applications also make the memory rise and fall. Neither works in a command's favor: nothing is
// subtracted for their share of a rise, and a rise is measured from the lowest sample before it, so that
// memory which they have freed earlier does not hide it.
func assertSmallRise(t *testing.T, c *cluster.Cluster, node topology.NodeOutput, samples []int64) {
	t.Helper()
	condition, err := c.Condition(t.Context(), node.Container)
	require.NoError(t, err)
	lowest, rise := samples[0], int64(0)
	for _, sample := range samples {
		lowest = min(lowest, sample)
		rise = max(rise, sample-lowest)
	}
	t.Logf("the memory of %s rose by %s, and was at most %s", node.Name, english.Bytes(rise),
		english.Bytes(slices.Max(samples)))
	assert.LessOrEqual(t, rise, condition.MemoryLimit/10, "the rise of the memory of %s, in bytes", node.Name)
}
