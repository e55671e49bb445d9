package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Each key contains the flags for `warren-lab bench`, and each value is part of the expected error.
func TestBenchRejectsInvalidFlags(t *testing.T) {
	for line, want := range map[string]string{
		"--queues 1,0":   "must be greater than 0",
		"--scale 0":      "must be greater than 0",
		"--fault killed": "use leader-killed, ",
		"--only sizin":   `did you mean "sizing"`,
		"--variant stok": `did you mean "stock"`,
	} {
		_, err := execute(t, "bench "+line)
		assert.ErrorContains(t, err, want, line)
	}
}

func TestBenchHelpListAndCompletion(t *testing.T) {
	for line, want := range map[string]string{
		"bench --help":                 "Never run them against a cluster in use",
		"bench --list --only sizing":   "classic-queues\n",
		"__complete bench --only thr":  "throughput\n",
		"__complete bench --variant W": "Warren\n",
	} {
		out, err := execute(t, line)
		require.NoError(t, err)
		assert.Contains(t, out, want, line)
	}
}
