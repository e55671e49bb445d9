package cluster

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// getScript prints the response to a request for the path $1 on the container's own port $0. With HTTP/1.0,
// the response is not chunked, and the connection is closed after it. If the node hangs, the script ends
// after $2 seconds.
const getScript = `exec 3<>"/dev/tcp/127.0.0.1/$0" && printf 'GET %s HTTP/1.0\r\n\r\n' "$1" >&3 &&
  exec timeout "$2" cat <&3`

// Metrics returns the HTTP response of a node's metrics endpoint for a path such as /metrics/per-object. The
// endpoint is not published, so it is read from inside the node's container.
func (c *Cluster) Metrics(
	ctx context.Context, node topology.NodeOutput, timeout time.Duration, path string,
) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return c.Run(ctx, node.Container, "bash", "-c", getScript, strconv.Itoa(topology.PrometheusPort), path,
		fmt.Sprint(timeout.Seconds()))
}

// QueueCounts returns the counts that the queues led by a node have last reported.
func (c *Cluster) QueueCounts(
	ctx context.Context, node topology.NodeOutput,
) (map[rabbitmq.QueueName]rabbitmq.QueueCounts, error) {
	metrics, err := c.Metrics(ctx, node, RequestTimeout, rabbitmq.QueueCountsPath)
	if err != nil {
		return nil, err
	}
	return rabbitmq.ParseQueueCounts(metrics)
}

// dropsTimeout is longer than other timeouts, because the node also sums up the metrics of all its queues.
const dropsTimeout = 15 * time.Second

// Drops returns the number of messages that a node has dropped since it started.
func (c *Cluster) Drops(ctx context.Context, node topology.NodeOutput) (rabbitmq.Drops, error) {
	metrics, err := c.Metrics(ctx, node, dropsTimeout, rabbitmq.DropsPath)
	if err != nil {
		return rabbitmq.Drops{}, err
	}
	return rabbitmq.ParseDrops(metrics)
}
