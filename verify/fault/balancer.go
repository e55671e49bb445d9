package fault

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/client"

	"warren/internal/wait"
	"warren/operate/cluster"
)

// haproxy is the container of the load balancer.
func haproxy(c *cluster.Cluster) string { return c.Outputs().LoadBalancer.Container }

// reloadEvery is the time between two reloads.
const reloadEvery = 2 * time.Second

// reloadLoadBalancer has HAProxy read its configuration again and again: each time a new process takes the
// new connections, and the old one goes when its connections have ended, or there are too many old ones.
func reloadLoadBalancer(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	// A fault goes on when Inject has returned, and ends when it is healed.
	looping, stop := context.WithCancel(context.WithoutCancel(ctx))
	var loop sync.WaitGroup
	var failure error
	return Inject(ctx, fmt.Sprintf("reloaded the load balancer every %s", reloadEvery),
		func(ctx context.Context) error {
			if err := reloadHAProxy(ctx, c); err != nil {
				return err
			}
			loop.Go(func() {
				for failure == nil && wait.Sleep(looping, reloadEvery) == nil {
					if err := reloadHAProxy(looping, c); looping.Err() == nil {
						failure = err
					}
				}
			})
			return nil
		},
		func(ctx context.Context) error {
			stop()
			loop.Wait()
			if failure != nil {
				err := failure
				failure = nil // it is told once
				return err
			}
			return startAll(ctx, c, haproxy(c))
		})
}

// reloadScript sends HAProxy's master the signal to reload. The master is a child of the container's first
// process, a script that does not get such a signal. The engine would take one for a request to stop, and not
// start the container again when HAProxy crashes.
const reloadScript = `
for process in /proc/[0-9]*; do
	read -r _ name _ parent _ <"$process/stat" || continue
	[ "$name $parent" = "(haproxy) 1" ] || continue
	kill -USR2 "${process#/proc/}"
	exit
done
echo "HAProxy does not run"
exit 1`

// reloadHAProxy has HAProxy's master reload, and waits until it has a worker that it had not before.
func reloadHAProxy(ctx context.Context, c *cluster.Cluster) error {
	before, err := haproxyProcesses(ctx, c)
	if err != nil {
		return err
	}
	err = await(ctx, effectTimeout, func(ctx context.Context) error { // it may be starting
		_, err := c.Run(ctx, haproxy(c), "sh", "-c", reloadScript)
		return err
	})
	if err != nil {
		return fmt.Errorf("reload the load balancer: %w", err)
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		now, err := haproxyProcesses(ctx, c)
		if err == nil && !slices.ContainsFunc(now, func(id string) bool { return !slices.Contains(before, id) }) {
			err = fmt.Errorf("HAProxy has no new process (%s)", strings.Join(now, ", "))
		}
		return err
	})
}

// haproxyProcesses are the IDs of HAProxy's processes. There are others in its container, and new ones all
// the time.
func haproxyProcesses(ctx context.Context, c *cluster.Cluster) ([]string, error) {
	top, err := c.DockerOf(haproxy(c)).ContainerTop(ctx, haproxy(c),
		client.ContainerTopOptions{Arguments: []string{"-eo", "pid,comm"}})
	if err != nil {
		return nil, fmt.Errorf("list the processes of the load balancer: %w", err)
	}
	var ids []string
	for _, process := range top.Processes {
		if process[1] == "haproxy" {
			ids = append(ids, process[0])
		}
	}
	return ids, nil
}
