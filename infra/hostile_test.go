//go:build cluster

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/test/livestack"
	"warren/topology"
)

// TestHostileCallersAndNames floods an agent's port with requests. It then replaces a node's volume while
// the cluster has queues with unusual names.
//
//cluster:long
func TestHostileCallersAndNames(t *testing.T) {
	s := livestack.New(t, nil)
	out := s.MustUp()
	requireServersUp(t, out)
	docker := func(args ...string) string {
		output, err := exec.CommandContext(t.Context(), "docker", args...).CombinedOutput()
		require.NoErrorf(t, err, "%s", output)
		return strings.TrimSpace(string(output))
	}
	node := out.Nodes[1].Container
	countDownEvents := func() int {
		return strings.Count(docker("logs", out.LoadBalancer.Container),
			" is DOWN")
	}
	before := countDownEvents()
	ip := docker("inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", node)
	address := net.JoinHostPort(ip, strconv.Itoa(topology.AgentPort))
	flood(t.Context(), address, false)
	flood(t.Context(), address, true)
	// VmHWM is the peak memory use in KiB of process 1, which is the agent.
	peak, err := strconv.Atoi(strings.Fields(docker("exec", node, "grep", "VmHWM", "/proc/1/status"))[1])
	require.NoError(t, err)
	t.Logf("the agent used at most %d KiB of memory", peak)
	// The agent must stay below 64 MiB.
	assert.Less(t, peak, 64<<10)
	assert.Equal(t, before, countDownEvents(), "HAProxy must not mark a server as down during the flood")

	// Declare queues and streams with unusual names, in virtual hosts with unusual names.
	queueCount := 0
	for vhost, names := range map[string][]string{
		"/":  {".", "..", "%2F", "-q", "a\x00\x01b", `"'\`, strings.Repeat("x", 255), "plain"},
		"..": {"..", "plain"}, "a\tb": {"/", "plain"},
	} {
		if vhost != "/" {
			docker("exec", node, "rabbitmqctl", "add_vhost", vhost)
			docker("exec", node, "rabbitmqctl", "set_permissions", "-p", vhost, out.Username, ".*", ".*", ".*")
		}
		conn, err := amqp.DialConfig(out.AMQPURL, amqp.Config{Vhost: vhost,
			SASL: []amqp.Authentication{&amqp.PlainAuth{Username: out.Username, Password: out.Password}}})
		require.NoError(t, err)
		channel, err := conn.Channel()
		require.NoError(t, err)
		for i, name := range names {
			// The first name and every fourth one after it are streams, and the others are quorum queues.
			kind := []string{"stream", "quorum", "quorum", "quorum"}[i%4]
			_, err := channel.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": kind})
			require.NoError(t, err)
			queueCount++
		}
		require.NoError(t, conn.Close())
	}
	// Delete the node's container and volume. The deployment must give every queue a new replica on that node.
	docker("rm", "-f", node)
	docker("volume", "rm", node+"-data")
	start := time.Now()
	s.WarrenUp()
	t.Logf("the repair took %.0f s", time.Since(start).Seconds())
	eventually(t, "all queues to have their replicas", func(ctx context.Context) error {
		_, body := httpGet(ctx, out.ManagementURL+"/api/queues?disable_stats=true", out.Username, out.Password)
		var listed []struct{ Members []string }
		if err := json.Unmarshal(body, &listed); err != nil {
			return err
		}
		// The stack's own definitions add the queues ha_queue and ha_dead_letters.
		if want := queueCount + 2; len(listed) != want {
			return fmt.Errorf("%d queues are listed instead of %d: %s", len(listed), want, body)
		}
		for _, q := range listed {
			if len(q.Members) != 3 {
				return fmt.Errorf("a queue has %d replicas: %s", len(q.Members), body)
			}
		}
		return nil
	})
}

// flood starts 5,000 clients that send incomplete HTTP requests for a few seconds. If reconnect is true,
// each client reconnects whenever its connection is closed.
func flood(ctx context.Context, address string, reconnect bool) {
	ctx, cancel := context.WithTimeout(ctx, 6*time.Second)
	defer cancel()
	// The requests have an unfinished header, a missing body, and an unfinished header of 64 KiB.
	requests := [][]byte{
		[]byte("GET /status HTTP/1.1\r\nHost: a\r\nX: " + strings.Repeat("x", 8000)),
		[]byte("GET /status HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n"),
		[]byte("GET /status HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nX: " + strings.Repeat("x", 64<<10)),
	}
	var clients sync.WaitGroup
	for i := range 5000 {
		clients.Go(func() {
			for retry := true; retry && ctx.Err() == nil; retry = reconnect {
				conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
				if err != nil {
					_ = wait.Sleep(ctx, 10*time.Millisecond)
					continue
				}
				deadline, _ := ctx.Deadline()
				_ = conn.SetDeadline(deadline)
				_, _ = conn.Write(requests[i%len(requests)])
				_, _ = io.Copy(io.Discard, conn)
				conn.Close()
			}
		})
	}
	clients.Wait()
}
