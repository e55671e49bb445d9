package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/client"

	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// haproxyContainer returns the name of the load balancer's container.
func haproxyContainer(c *cluster.Cluster) string { return c.Outputs().LoadBalancer.Container }

// CheckRoutedAround returns nil if no load balancer offers the victims of a fault to AMQP clients, and if
// another node takes their place. The traffic alone cannot show this, because its clients may have been
// connected to other nodes all along, and because they reconnect until they reach a node that works.
func CheckRoutedAround(ctx context.Context, c *cluster.Cluster, injection *Injection) error {
	if len(injection.Nodes) == 0 {
		return errors.New("the fault names no node that the load balancer could avoid: set Injection.Nodes")
	}
	hasMajority := 2*len(injection.Nodes) < len(c.Nodes())
	for _, balancer := range c.LoadBalancers() {
		servers, err := c.ServersOf(ctx, balancer)
		if err != nil {
			return err
		}
		hasAlternative := false
		for _, node := range c.Nodes() {
			isOffered := slices.ContainsFunc(servers, func(s cluster.Server) bool {
				return s.Proxy == "amqp" && s.Name == node.Name && s.Up()
			})
			if isOffered && slices.Contains(injection.Nodes, node) {
				return fmt.Errorf("the load balancer %s still sends clients to %s", balancer.Container, node.Name)
			}
			hasAlternative = hasAlternative || isOffered
		}
		// In a stack on several hosts, a fault may have cut off a victim's load balancer too.
		sharesFault := len(c.LoadBalancers()) > 1 && slices.ContainsFunc(injection.Nodes,
			func(node topology.NodeOutput) bool { return node.Host == balancer.Host })
		if hasMajority && !hasAlternative && !sharesFault {
			return fmt.Errorf("the load balancer %s has no node that can take the place of %s", balancer.Container,
				nameList(injection.Nodes))
		}
	}
	return nil
}

// reloadInterval is the time between two reloads.
const reloadInterval = 2 * time.Second

// reloadLoadBalancer makes HAProxy reload its configuration repeatedly. After each reload, a new worker
// accepts the new connections. The old worker exits when its connections have closed, or when there are too
// many old workers.
func reloadLoadBalancer(ctx context.Context, c *cluster.Cluster, _ Target) (*Injection, error) {
	// The loop must outlive ctx, because the fault continues until it is healed.
	loopCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	var loop sync.WaitGroup
	var reloadErr error
	return Inject(ctx, c, fmt.Sprintf("reloaded the load balancer every %s", reloadInterval),
		func(ctx context.Context) error {
			if err := reloadHAProxy(ctx, c); err != nil {
				return err
			}
			loop.Go(func() {
				for reloadErr == nil && wait.Sleep(loopCtx, reloadInterval) == nil {
					if err := reloadHAProxy(loopCtx, c); loopCtx.Err() == nil {
						reloadErr = err
					}
				}
			})
			return nil
		},
		func(ctx context.Context) error {
			stop()
			loop.Wait()
			if reloadErr != nil {
				err := reloadErr
				reloadErr = nil // Report the error only once.
				return err
			}
			return startAll(ctx, c, haproxyContainer(c))
		})
}

// reloadScript sends the reload signal directly to HAProxy's master process, which is a child of the script
// that runs as the container's PID 1. Sending the signal through Docker is not an option: the engine would
// treat it as a request to stop, and would no longer restart the container when HAProxy crashes.
const reloadScript = `
for process in /proc/[0-9]*; do
	read -r _ name _ parent _ <"$process/stat" || continue
	[ "$name $parent" = "(haproxy) 1" ] || continue
	kill -USR2 "${process#/proc/}"
	exit
done
echo "HAProxy is not running"
exit 1`

// reloadHAProxy reloads HAProxy and waits until a new worker process appears.
func reloadHAProxy(ctx context.Context, c *cluster.Cluster) error {
	before, err := haproxyProcesses(ctx, c)
	if err != nil {
		return err
	}
	// Retry, because HAProxy may still be starting.
	err = await(ctx, effectTimeout, func(ctx context.Context) error {
		_, err := c.Run(ctx, haproxyContainer(c), "sh", "-c", reloadScript)
		return err
	})
	if err != nil {
		return fmt.Errorf("reloading the load balancer: %w", err)
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		current, err := haproxyProcesses(ctx, c)
		if err != nil {
			return err
		}
		isNew := func(id string) bool { return !slices.Contains(before, id) }
		if !slices.ContainsFunc(current, isNew) {
			return fmt.Errorf("HAProxy has no new process (%s)", strings.Join(current, ", "))
		}
		return nil
	})
}

// haproxyProcesses returns the IDs of HAProxy's processes. It ignores the other processes in the container,
// which come and go all the time.
func haproxyProcesses(ctx context.Context, c *cluster.Cluster) ([]string, error) {
	top, err := c.DockerOf(haproxyContainer(c)).ContainerTop(ctx, haproxyContainer(c),
		client.ContainerTopOptions{Arguments: []string{"-eo", "pid,comm"}})
	if err != nil {
		return nil, fmt.Errorf("listing the processes of the load balancer: %w", err)
	}
	var ids []string
	for _, process := range top.Processes {
		if process[1] == "haproxy" {
			ids = append(ids, process[0])
		}
	}
	return ids, nil
}
