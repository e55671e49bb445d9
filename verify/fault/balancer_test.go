package fault

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
)

// The script in HAProxy's container starts a sleep process every second. Only a new haproxy process proves
// that a reload has happened.
func TestReloadIsDetectedByNewHAProxyProcess(t *testing.T) {
	var listCalls, reloads atomic.Int64
	reloadWorks := true
	engine := enginetest.Fake{
		Handlers: map[string]http.HandlerFunc{
			"GET /containers/{name}/top": func(w http.ResponseWriter, r *http.Request) {
				assert.Equal(t, "-eo pid,comm", r.URL.Query().Get("ps_args"))
				// The PID of the HAProxy worker changes with each reload. The PID of sleep changes with each listing.
				fmt.Fprintf(w, `{"Titles": ["PID", "COMMAND"], "Processes": [["1", "sh"], ["7", "haproxy"], `+
					`["%d", "haproxy"], ["%d", "sleep"]]}`, 1000+reloads.Load(), 2000+listCalls.Add(1))
			},
		},
		Run: func(command []string) (string, int) {
			assert.Equal(t, []string{"sh", "-c", reloadScript}, command)
			if reloadWorks {
				reloads.Add(1)
			}
			return "", 0
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	require.NoError(t, reloadHAProxy(t.Context(), c))

	reloadWorks = false
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	// The error lists the PIDs of the haproxy processes: 7, which never changes, and 1001, the worker that the
	// first reload started.
	require.ErrorContains(t, reloadHAProxy(ctx, c), "HAProxy has no new process (7, 1001)")
	assert.NotContains(t, engine.Requests(), "POST /containers/"+haproxyContainer(c)+"/kill",
		"the reload must not use docker kill, which disables the container's restart policy")
}

func TestLoadBalancerMustRouteAroundTheVictim(t *testing.T) {
	check := func(victimStatus, peerStatus string) error {
		stats := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintln(w, "# pxname,svname,status,type,mode,scur,stot,check_status,check_desc,last_chk,last_agt")
			for _, row := range []string{
				"amqp,rabbit1," + victimStatus, "amqp,rabbit2," + peerStatus, "accepting,rabbit1,UP",
			} {
				fmt.Fprintln(w, row+",2,tcp,0,0,,,,")
			}
		}))
		defer stats.Close()
		c, err := cluster.Open(topology.Outputs{
			ManagementURL: stats.URL, StatsURL: stats.URL + "/", LoadBalancers: make([]topology.LoadBalancerOutput, 1),
			Nodes: []topology.NodeOutput{{Name: "rabbit1"}, {Name: "rabbit2"}, {Name: "rabbit3"}},
		})
		require.NoError(t, err)
		defer c.Close()
		return CheckRoutedAround(t.Context(), c, &Injection{Nodes: c.Nodes()[:1]})
	}
	assert.NoError(t, check("DOWN (agent)", "UP"))
	assert.ErrorContains(t, check("UP 1/3", "UP"), "still sends clients to rabbit1")
	assert.ErrorContains(t, check("DOWN", "DOWN"), "take the place of rabbit1")
}
