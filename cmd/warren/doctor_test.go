package main

import (
	"context"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// Nodes that a killed run has left on faulty disks are killed to take them off, and started again.
func TestInterruptDoesNotCutRepairsShort(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	engine := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /images/": enginetest.Missing,
		"GET /containers/json": func(w http.ResponseWriter, r *http.Request) {
			interrupt()
			enginetest.Says("[]")(w, r)
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	require.ErrorIs(t, repair(ctx, c, io.Discard), context.Canceled)
	for _, node := range c.Nodes() {
		assert.Contains(t, engine.Requests(), "POST /containers/"+node.Container+"/start")
	}
}
