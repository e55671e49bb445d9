package main

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// execute runs warren-lab with the space-separated arguments in line, and returns its standard output.
func execute(t *testing.T, line string) (string, error) {
	t.Helper()
	var out strings.Builder
	root := newRoot()
	root.SetOut(&out)
	root.SetErr(io.Discard)
	root.SetArgs(strings.Fields(line))
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

func TestHostsRejectsInvalidArguments(t *testing.T) {
	for line, want := range map[string]string{
		"nonsense":            "unknown command",
		"up":                  "accepts 1 arg",
		"up three":            "not a valid number of hosts",
		"up 3 extra":          "accepts 1 arg",
		"up 3 --prefix 10.77": "--prefix: ",
		"load lab":            "at least 2 arg",
		"off lab":             "accepts 2 arg",
		"off nosuchlab h1":    "there is no lab nosuchlab",
		"list all":            "unknown command",
		"down one two":        "at most 1 arg",
	} {
		_, err := execute(t, "hosts "+line)
		assert.ErrorContains(t, err, want, line)
	}
}

func TestRemovingMissingLabSucceeds(t *testing.T) {
	out, err := execute(t, "hosts down nosuchlab")
	require.NoError(t, err)
	assert.Equal(t, "There is no lab nosuchlab.\n", out)
}
