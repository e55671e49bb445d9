package doctor

import (
	"net"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
)

// MeasureSpread opens probe connections, and counts the sessions of the first load balancer. The probes
// must therefore go to that load balancer. They must not use AMQPURL, because that can be a virtual address
// that points to another load balancer.
func TestConnectionsAreOpenedWhereSessionsAreCounted(t *testing.T) {
	balancer, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	accepted := make(chan error, 1)
	go func() {
		conn, err := balancer.Accept()
		if err == nil {
			err = conn.Close()
		}
		accepted <- err
	}()
	c, err := cluster.Open(topology.Outputs{
		ManagementURL: "http://127.0.0.1", AMQPURL: "amqp://127.0.0.1:1/",
		BalancedAMQPURLs: []string{"amqp://" + balancer.Addr().String() + "/", "amqp://127.0.0.1:2/"},
	})
	require.NoError(t, err)
	defer c.Close()
	_, err = dialFirstBalancer(t.Context(), c)
	require.Error(t, err, "the listener does not speak AMQP")
	require.NoError(t, balancer.Close())
	// Accept succeeded, so the connection went to the first load balancer.
	assert.NoError(t, <-accepted)
}
