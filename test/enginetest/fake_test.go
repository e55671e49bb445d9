package enginetest

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/client"
)

// synctest fails the test if the goroutines of a connection remain. Each request races with its
// cancellation, so that some requests are canceled while they dial. Their results do not matter.
func TestCanceledRequestsLeaveNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fake Fake
		for range 2000 {
			docker := fake.Client()
			ctx, cancel := context.WithCancel(t.Context())
			go cancel()
			_, _ = docker.ContainerList(ctx, client.ContainerListOptions{})
		}
	})
}
