package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestABodyStaysTextOnATerminal(t *testing.T) {
	const body = "a\x1b[2J\xff"
	for isTerminal, want := range map[bool]string{true: `a\x1b[2J\xff`, false: body} {
		var out strings.Builder
		require.NoError(t, printBody(&out, []byte(body), isTerminal))
		assert.Equal(t, want+"\n", out.String())
	}
}
