package erlang

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestAScriptIsEvaluatedOnceByAToolThatCanConnect(t *testing.T) {
	const (
		connects = `case "$*" in *-e) echo "erl_call $2: $(cat)" ;; esac`
		breaks   = `case "$*" in *-e) echo "erl_call $2: $(cat)" && exit 1 ;; esac`
	)
	for name, test := range map[string]struct {
		erlCall, toolArgs string
		want              string
		wantFailure       bool
	}{
		"connects":              {erlCall: connects, want: "erl_call rabbit@a: ok."},
		"fails during a script": {erlCall: breaks, want: "erl_call rabbit@a: ok.", wantFailure: true},
		"cannot connect":        {erlCall: "cat; echo refused; exit 1", want: "rabbitmqctl eval: ok."},
		"is missing":            {erlCall: "exit 127", want: "rabbitmqctl eval: ok."},
		"does not support TLS": {
			erlCall: connects, toolArgs: "-proto_dist inet_tls", want: "rabbitmqctl eval: ok.",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			tools := map[string]string{"erl_call": test.erlCall, "rabbitmqctl": `echo "rabbitmqctl $*: $(cat)"`}
			for tool, script := range tools {
				require.NoError(t, os.WriteFile(filepath.Join(dir, tool), []byte("#!/bin/sh\n"+script), 0o700))
			}
			line := EvalCommand()
			command := exec.CommandContext(t.Context(), line[0], line[1:]...)
			command.Env = []string{
				"PATH=" + dir + ":" + os.Getenv("PATH"), "RABBITMQ_NODENAME=rabbit@a",
				topology.ToolArgsVariable + "=" + test.toolArgs,
			}
			command.Stdin = strings.NewReader("ok.")

			output, err := command.CombinedOutput()

			assert.Equal(t, test.wantFailure, err != nil, err)
			assert.Equal(t, test.want+"\n", string(output))
		})
	}
}
