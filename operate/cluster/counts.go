package cluster

import (
	"context"
	"fmt"
	"strconv"

	"warren/internal/rabbitmq"
	"warren/topology"
)

// getScript prints the response to a request for the path $1 on the container's own port $0. With HTTP/1.0,
// the response is not chunked, and the connection is closed after it. If the node hangs, the script ends
// after $2 seconds.
const getScript = `exec 3<>"/dev/tcp/127.0.0.1/$0" && printf 'GET %s HTTP/1.0\r\n\r\n' "$1" >&3 &&
  exec timeout "$2" cat <&3`

// QueueCounts returns the counts that the queues led by a node have last reported. The node's metrics
// endpoint is not published, so it is read from inside the node's container.
func (c *Cluster) QueueCounts(
	ctx context.Context, node topology.NodeOutput,
) (map[rabbitmq.QueueName]rabbitmq.QueueCounts, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	metrics, err := c.Run(ctx, node.Container, "bash", "-c", getScript, strconv.Itoa(topology.PrometheusPort),
		rabbitmq.QueueCountsPath, fmt.Sprint(RequestTimeout.Seconds()))
	if err != nil {
		return nil, err
	}
	return rabbitmq.ParseQueueCounts(metrics)
}
