package verify

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// `warren doctor --heal` kills the nodes to move them off faulty disks. This test interrupts the command
// while it is healing, and checks that it still starts every node again.
func TestInterruptDoesNotCutRepairsShort(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/": enginetest.NotFound,
		// Healing lists the containers that inject faults, so this handler interrupts it midway.
		"GET /containers/json": func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.FormValue("filters"), topology.RoleLabel(topology.RoleFault)) {
				interrupt()
			}
			enginetest.RespondJSON("[]")(w, r)
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	require.ErrorIs(t, Heal(ctx, c, nil), context.Canceled)
	for _, node := range c.Nodes() {
		assert.Contains(t, engine.Requests(), "POST /containers/"+node.Container+"/start")
	}
}
