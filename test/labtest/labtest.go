//go:build cluster

// Package labtest provides simulated hosts for tests.
package labtest

import (
	"context"
	"net/netip"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/lab/hosts"
	"warren/test/livestack"
)

// Start starts a lab of simulated hosts, as [hosts.Up] does, and removes it when the test ends. It skips the
// test unless it runs as root.
func Start(t *testing.T, name string, count int, engines ...hosts.Docker) *hosts.Lab {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("a lab of hosts needs root")
	}
	lab, err := hosts.Up(t.Context(), name, netip.Prefix{}, count, engines...)
	require.NoError(t, err)
	livestack.CleanUp(t, func() { assert.NoError(t, lab.Down(context.WithoutCancel(t.Context()))) })
	return lab
}
