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

// A node that has exited has no packet filters, so it counts as healed even if it exits while its filters
// are being removed. The fake engine refuses to start any sidecar (the helper container that changes a
// node's filters). The first refusal fails the injection. The second happens during healing, and the engine
// then reports the node as exited.
func TestNodeThatExitsDuringHealingIsHealed(t *testing.T) {
	var sidecarStarts atomic.Int64
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/":            enginetest.RespondJSON("{}"),
		"POST /containers/create": enginetest.RespondJSON(`{"Id": "sidecar"}`),
		"POST /containers/{name}/start": func(w http.ResponseWriter, _ *http.Request) {
			sidecarStarts.Add(1)
			w.WriteHeader(http.StatusConflict)
			fmt.Fprint(w, `{"message": "cannot join network of a non running container"}`)
		},
		"GET /containers/{name}/json": func(w http.ResponseWriter, _ *http.Request) {
			state := "running"
			if sidecarStarts.Load() > 1 {
				state = "exited"
			}
			fmt.Fprintf(w, `{"State": {"Status": %q}}`, state)
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})

	_, err := injectFilters(t.Context(), c, "cut it off", []filter{{Node: c.Nodes()[0]}}, verifyPartition)
	require.ErrorContains(t, err, "cannot join network")
	assert.NotErrorIs(t, err, ErrNotHealed)
}

// A node that restarts gets a new network namespace, without the fault's packet filters. Healing must note
// that the fault ended early.
func TestFaultEndedByNodeRestartIsReported(t *testing.T) {
	var filtersInstalled atomic.Bool
	engine := enginetest.Fake{
		Handlers: map[string]http.HandlerFunc{
			"GET /images/":                  enginetest.RespondJSON("{}"),
			"POST /containers/create":       enginetest.RespondJSON(`{"Id": "sidecar"}`),
			"POST /containers/{name}/start": enginetest.RespondJSON(""),
			"GET /containers/{name}/json": enginetest.RespondJSON(`{"State": {"Status": "running"}, "NetworkSettings":
				{"Networks": {"warren-test": {"IPAddress": "192.0.2.3"}}}}`),
		},
		Run: func(command []string) (string, int) {
			// The command is built by the function bash, which puts the script at index 4.
			switch script := command[4]; {
			case strings.Contains(script, "/dev/tcp/"): // The script connects to a peer.
				if filtersInstalled.Load() {
					return "silent", 0
				}
				// The peer responded after 100 microseconds.
				return "100", 0
			// The script lists the filters.
			case strings.HasSuffix(script, `echo "$found"`):
				if filtersInstalled.Load() {
					return "-N " + faultChain, 0
				}
			default: // The script installs or removes the filters.
				filtersInstalled.Store(strings.Contains(script, "iptables-restore"))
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
		injection, err := injectFilters(t.Context(), c, "cut it off",
			[]filter{{Node: node, Peers: peers, Rule: dropAll}}, verifyPartition)
		require.NoError(t, err)
		if restarted {
			// Simulate the restart, which discards the filters.
			filtersInstalled.Store(false)
		}
		require.NoError(t, injection.Heal(t.Context()))
		note := injection.HealingNote
		if restarted {
			assert.Contains(t, note, "on rabbit1, the fault ended before it was healed")
		} else {
			assert.Empty(t, note)
		}
		require.NoError(t, injection.Heal(t.Context()))
		assert.Equal(t, note, injection.HealingNote, "healing again must not change the note")
	}
}

func TestRingGivesEveryNodeADifferentMajority(t *testing.T) {
	for _, n := range []int{5, 7, 9} {
		majorities := map[string]bool{}
		// blockedInRing returns, for each node i, the indexes of the nodes that i cannot reach.
		for i, blocked := range blockedInRing(n) {
			assert.NotContains(t, blocked, i)
			assert.GreaterOrEqual(t, n-len(blocked), n/2+1, "node %d of %d", i, n)
			assert.NotEmpty(t, blocked)
			for _, j := range blocked {
				assert.Contains(t, blockedInRing(n)[j], i, "%d does not see %d, so %d must not see %d", i, j, j, i)
			}
			slices.Sort(blocked)
			majorities[fmt.Sprint(blocked)] = true
		}
		assert.Len(t, majorities, n, "no two nodes see the same majority")
	}
}
