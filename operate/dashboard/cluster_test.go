//go:build cluster

package dashboard

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/operate/doctor"
	"warren/operate/prometheus"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/test/needs"
	"warren/topology"
	"warren/topology/monitoring"
	"warren/verify/fault"
)

// TestThePageShowsAKilledLeader runs the dashboard against a real stack with clients. Set
// WARREN_SCREENSHOTS to a directory to save screenshots.
//
//cluster:long
func TestThePageShowsAKilledLeader(t *testing.T) {
	// Check that Chromium is available before spending time on a deployment.
	needs.Program(t, "chromium")
	s := livestack.New(t, map[string]any{"warren:monitoring": true})
	outputs := s.MustUp()
	c := livetest.Connect(t, outputs)
	client, err := prometheus.NewClient(outputs)
	require.NoError(t, err)
	livetest.WaitHealthy(t, c)
	// Both clients are stopped when the test ends.
	require.NoError(t, s.Warren("consume", "--queue", topology.DefaultQueue).Start())
	// A count of 0 means that the producer never stops.
	require.NoError(t,
		s.Warren("produce", "--queue", topology.DefaultQueue, "--count", "0", "--rate", "100").Start())
	page := Server{
		Stack: monitoring.FromOutputs(outputs), Source: client,
		Observe: func(ctx context.Context) (Diagram, error) {
			status, err := doctor.Observe(ctx, c)
			return NewDiagram(status), err
		},
	}
	require.NoError(t, wait.Within(t.Context(), 2*time.Minute, time.Second, "confirmed messages",
		func(ctx context.Context) error {
			rates, err := client.Query(ctx, `sum(rate(rabbitmq_global_messages_confirmed_total[20s])) > 0`)
			if err == nil && len(rates) == 0 {
				return errors.New("no messages are being confirmed")
			}
			return err
		}))
	if os.Getenv("WARREN_SCREENSHOTS") != "" {
		require.NoError(t, wait.Sleep(t.Context(), 2*time.Minute)) // Collect some data for the plots.
	}
	saveScreenshots(t, page, "healthy")

	kill, err := fault.Find("leader-killed")
	require.NoError(t, err)
	injection, err := kill.Inject(t.Context(), c, fault.Target{VHost: "/", Queue: topology.DefaultQueue})
	require.NoError(t, err)
	require.NoError(t, wait.Within(t.Context(), 2*time.Minute, time.Second, "an alert",
		func(ctx context.Context) error {
			alerts, err := client.Alerts(ctx)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(alerts, func(a prometheus.Alert) bool { return a.Name == "RabbitMQNodeDown" }) {
				return errors.New("there is no RabbitMQNodeDown alert")
			}
			return nil
		}))
	dom := browse(t, page, "", "--dump-dom")
	assert.Contains(t, dom, `class="box bad"`, "the node that was killed")
	assert.Contains(t, dom, "is not responding.", "the alert")
	assert.Regexp(t, `<b>[0-9.]+( k)?/s</b><span>confirmed</span>`, dom)
	saveScreenshots(t, page, "killed-leader")
	require.NoError(t, injection.Heal(t.Context()))
}
