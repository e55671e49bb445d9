//go:build cluster

package component

import (
	"context"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
)

// TestClusterInAUsersOwnStack deploys examples/component, a Pulumi program that declares a cluster and a
// service that uses it. The service runs in a container, and has published an order by the time the
// deployment succeeds.
//
//cluster:long
func TestClusterInAUsersOwnStack(t *testing.T) {
	s := livestack.NewExample(t, "component", "shop")
	serviceContainer := s.Cluster + "-orders"
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		_ = s.Docker.Remove(ctx, serviceContainer) // The container only remains if the test failed.
	})
	ports := livestack.FreePorts(t)
	s.Configure(map[string]any{"shop:ports": ports})
	up, err := s.Up(t.Context())
	require.NoError(t, err)

	t.Log("the outputs point to the cluster, and the service has published an order")
	url := up.Outputs["amqpUrl"]
	assert.True(t, url.Secret)
	connection, err := amqp.DialConfig(url.Value.(string), amqp.Config{Dial: amqp.DefaultDial(10 * time.Second)})
	require.NoError(t, err)
	defer connection.Close()
	channel, err := connection.Channel()
	require.NoError(t, err)
	delivery, found, err := channel.Get("orders", true)
	require.NoError(t, err)
	require.True(t, found, "the queue must contain an order")
	assert.Equal(t, "one book", string(delivery.Body))

	t.Log("a second deployment changes nothing")
	up, err = s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{"same"}, mapKeys(*up.Summary.ResourceChanges))

	t.Log("renaming the stack is refused, because it would delete the messages")
	name := s.Name
	s.Rename(name + "-renamed")
	s.Configure(map[string]any{"shop:ports": livestack.FreePorts(t)})
	_, err = s.Up(t.Context())
	require.ErrorContains(t, err, "this cluster was deployed under the name "+s.Cluster)
	s.Rename(name)
	s.Configure(map[string]any{"shop:ports": ports})
	up, err = s.Up(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{"same"}, mapKeys(*up.Summary.ResourceChanges))

	t.Log("destroying the stack leaves nothing behind")
	s.Destroy()
	s.AssertNothingLeft()
	_, err = s.Docker.Inspect(t.Context(), serviceContainer)
	assert.ErrorContains(t, err, "No such container")
}
