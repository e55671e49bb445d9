package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Each key contains the flags for `warren-lab bench`, and each value is part of the expected error. --only
// selects a comparison, and --side selects one of the alternatives that are being compared.
func TestBenchRejectsInvalidFlags(t *testing.T) {
	for line, want := range map[string]string{
		"--queues 1,0":   "must be greater than 0",
		"--scale 0":      "must be greater than 0",
		"--fault killed": "use leader-killed, ",
		"--only size":    `did you mean "sizes"`,
		"--side stok":    `did you mean "stock"`,
	} {
		_, err := execute(t, "bench "+line)
		assert.ErrorContains(t, err, want, line)
	}
}

func TestBenchHelpListAndCompletion(t *testing.T) {
	for line, want := range map[string]string{
		"bench --help":                "Never run it against a cluster in use",
		"bench --list --only sizes":   "classic-queues\n",
		"__complete bench --only thr": "throughput\n",
		"__complete bench --side W":   "Warren\n",
	} {
		out, err := execute(t, line)
		require.NoError(t, err)
		assert.Contains(t, out, want, line)
	}
}
