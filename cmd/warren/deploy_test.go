package main

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestASlipDoesNotHitTheDefaultStack(t *testing.T) {
	t.Chdir(t.TempDir()) // where there is nothing to hit
	run := func(line string) error {
		root := newRoot()
		root.SetArgs(strings.Fields(line))
		root.SetOut(io.Discard)
		root.SetErr(io.Discard)
		return root.ExecuteContext(t.Context())
	}
	for _, command := range []string{"preview", "up", "down"} {
		for slip, says := range map[string]string{
			"prod":                "takes no argument prod",
			"STACK=prod":          "takes no argument STACK=prod",
			"prod -- --diff":      "takes no argument prod",
			"-- prod":             "prod is no flag",
			"-- --stack prod":     "can't be passed on",
			"-- --diff -s=prod":   "can't be passed on",
			"--stack=":            "not the name of a stack",
			"--outputs prod.json": "takes no --outputs",
			"-- --diff":           "no Pulumi.yaml",
		} {
			assert.ErrorContains(t, run(command+" "+slip), says, command+" "+slip)
		}
	}
	t.Setenv("STACK", "prod")
	assert.ErrorContains(t, run("down"), "STACK is set in the environment")
	assert.ErrorContains(t, run("down --stack staging"), "no Pulumi.yaml")
}
