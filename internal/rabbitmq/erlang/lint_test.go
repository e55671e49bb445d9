package erlang

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
)

// typedFiles lists the modules that have a type for every function. Add each new module here.
var typedFiles = []string{"default_limit.erl", "warren_parameter.erl", "warren_record.erl"}

var dialyzerFinding = regexp.MustCompile(`(?m)^\S+\.erl:\d+:.*`)

func TestTheCompilerAndDialyzerAcceptTheTypedModules(t *testing.T) {
	if testing.Short() {
		t.Skip("Dialyzer needs several seconds to analyze the built-in functions")
	}
	erlc, dialyzer := needs.Program(t, "erlc"), needs.Program(t, "dialyzer")
	dir := t.TempDir()
	compile := func(files ...string) (string, error) {
		args := append([]string{"-o", dir, "-Werror", "+warn_missing_spec_all", "+debug_info"}, files...)
		output, err := exec.CommandContext(t.Context(), erlc, args...).CombinedOutput()
		return string(output), err
	}
	faulty := filepath.Join(dir, "faulty.erl")
	const header, function = "-module(faulty).\n-export([f/0]).\n", "f() -> text.\n"
	require.NoError(t, os.WriteFile(faulty, []byte(header+function), 0o600))
	_, err := compile(faulty)
	require.Error(t, err, "the compiler must reject a function without a type")

	require.NoError(t, os.WriteFile(faulty, []byte(header+"-spec f() -> integer().\n"+function), 0o600))
	output, err := compile(append([]string{faulty}, typedFiles...)...)
	require.NoError(t, err, output)

	// RabbitMQ is not on this machine, so Dialyzer also fails because of unknown functions. The self-test checks
	// those. The only other finding must be the planted one.
	table := filepath.Join(dir, "plt")
	_ = exec.CommandContext(t.Context(), dialyzer, "--build_plt", "--output_plt", table, "--apps", "erts").Run()
	report, _ := exec.CommandContext(t.Context(), dialyzer, "--plt", table, dir).CombinedOutput()
	var findings []string
	for _, finding := range dialyzerFinding.FindAllString(string(report), -1) {
		if !strings.Contains(finding, ": Unknown ") {
			findings = append(findings, finding)
		}
	}
	require.Len(t, findings, 1, "%s", report)
	assert.Contains(t, findings[0], "faulty.erl")
}
