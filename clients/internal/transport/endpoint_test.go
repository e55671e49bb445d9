package transport

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEndpointsHideTheirPasswords(t *testing.T) {
	endpoints, err := ParseEndpoints([]string{"amqp://user:s3cret@host:5673/shop", "amqps://user:s3cret@host"})
	require.NoError(t, err)
	require.Equal(t, "amqp://host:5673/shop", endpoints[0].String())
	require.Equal(t, "amqps://host:5671/", endpoints[1].String())
	printed := fmt.Sprintf("%v %+v %#v %s", endpoints[0], endpoints[0], endpoints[0], endpoints)
	require.NotContains(t, printed, "s3cret")

	_, err = ParseEndpoints([]string{
		"amqp://user:s3cret/x@host", "amqp://user:s3cret@host", "http://user:s3cret@host", "amqp://u:s3%zzcret@h",
	})
	require.Error(t, err)
	require.NotContains(t, err.Error(), "s3")
	for _, want := range []string{"endpoint 1 of 4", "endpoint 3 of 4", "endpoint 4 of 4"} {
		require.ErrorContains(t, err, want)
	}
	_, err = ParseEndpoints(nil)
	require.Error(t, err)
}
