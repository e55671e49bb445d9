package fault

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// A node has no packet filters once it has ended, also if that happens while they are removed. No container
// can join its network: the first try is to inject a fault, and the second to heal it.
func TestNodeThatEndsMeanwhileIsHealed(t *testing.T) {
	var tries atomic.Int64
	engine := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /images/":            enginetest.Says("{}"),
		"POST /containers/create": enginetest.Says(`{"Id": "sidecar"}`),
		"POST /containers/{name}/start": func(w http.ResponseWriter, _ *http.Request) {
			tries.Add(1)
			w.WriteHeader(http.StatusConflict)
			fmt.Fprint(w, `{"message": "cannot join network of a non running container"}`)
		},
		"GET /containers/{name}/json": func(w http.ResponseWriter, _ *http.Request) {
			state := "running"
			if tries.Load() > 1 {
				state = "exited"
			}
			fmt.Fprintf(w, `{"State": {"Status": %q}}`, state)
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})

	_, err := interfere(t.Context(), c, "cut it off", []filter{{Node: c.Nodes()[0]}}, proveCut)
	require.ErrorContains(t, err, "cannot join network")
	assert.NotErrorIs(t, err, ErrNotHealed)
}

// A node that restarts gets a new network, without the filters of faults.
func TestAFaultThatEndedWithItsNodeIsTold(t *testing.T) {
	var filtered atomic.Bool
	engine := enginetest.Fake{
		Answers: map[string]http.HandlerFunc{
			"GET /images/":                  enginetest.Says("{}"),
			"POST /containers/create":       enginetest.Says(`{"Id": "sidecar"}`),
			"POST /containers/{name}/start": enginetest.Says(""),
			"GET /containers/{name}/json": enginetest.Says(`{"State": {"Status": "running"}, "NetworkSettings":
				{"Networks": {"warren-test": {"IPAddress": "192.0.2.3"}}}}`),
		},
		Run: func(command []string) (string, int) {
			switch script := command[4]; {
			case strings.Contains(script, "/dev/tcp/"): // it connects to a peer
				if filtered.Load() {
					return "silent", 0
				}
				return "100", 0
			case strings.HasSuffix(script, `echo "$found"`):
				if filtered.Load() {
					return "-N " + chain, 0
				}
			default: // it sets the filters, or removes them
				filtered.Store(strings.Contains(script, "iptables-restore"))
			}
			return "", 0
		},
	}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	node := c.Nodes()[0]
	address := netip.MustParseAddr("192.0.2.3")
	peers := []endpoint{{Name: "the load balancer", Addresses: []netip.Addr{address}}}
	for _, restarted := range []bool{false, true} {
		injection, err := interfere(t.Context(), c, "cut it off",
			[]filter{{Node: node, Peers: peers, Rule: dropAll}}, proveCut)
		require.NoError(t, err)
		if restarted {
			filtered.Store(false)
		}
		require.NoError(t, injection.Heal(t.Context()))
		after := injection.Aftermath
		if restarted {
			assert.Contains(t, after, "on rabbit1, the fault ended before it was healed")
		} else {
			assert.Empty(t, after)
		}
		require.NoError(t, injection.Heal(t.Context()))
		assert.Equal(t, after, injection.Aftermath, "healing again says nothing new")
	}
}

func TestRingLeavesEveryNodeAMajorityOfItsOwn(t *testing.T) {
	for _, n := range []int{5, 7, 9} {
		majorities := map[string]bool{}
		for i, unseen := range ring(n) {
			assert.NotContains(t, unseen, i)
			assert.GreaterOrEqual(t, n-len(unseen), n/2+1, "node %d of %d", i, n)
			assert.NotEmpty(t, unseen)
			for _, j := range unseen {
				assert.Contains(t, ring(n)[j], i, "%d does not see %d, so %d must not see %d", i, j, j, i)
			}
			slices.Sort(unseen)
			majorities[fmt.Sprint(unseen)] = true
		}
		assert.Len(t, majorities, n, "no two nodes see the same majority")
	}
}
