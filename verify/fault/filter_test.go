package fault

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
	"warren/topology"
)

func TestRulesAreForBothFamilies(t *testing.T) {
	peer := endpoint{Name: "rabbit2",
		Addresses: []netip.Addr{netip.MustParseAddr("172.18.0.3"), netip.MustParseAddr("fd00::3")}}
	ipv4, ipv6 := rulesFor(dropAll, []endpoint{peer})
	assert.Equal(t, `*filter
:WARREN-FAULT - [0:0]
-A WARREN-FAULT -s 172.18.0.3 -j DROP
-A WARREN-FAULT -d 172.18.0.3 -j DROP
COMMIT`, ipv4)
	assert.Equal(t, `*filter
:WARREN-FAULT - [0:0]
-A WARREN-FAULT -s fd00::3 -j DROP
-A WARREN-FAULT -d fd00::3 -j DROP
COMMIT`, ipv6)
}

func TestFamilyWithoutPeersHasNoRules(t *testing.T) {
	peer := endpoint{Name: "rabbit2", Addresses: []netip.Addr{netip.MustParseAddr("172.18.0.3")}}
	_, ipv6 := rulesFor(dropAll, []endpoint{peer})
	assert.Empty(t, ipv6)
}

func TestFilterWithoutPeersIsAnError(t *testing.T) {
	err := filter{Node: topology.NodeOutput{Name: "rabbit1"}, Rule: dropAll}.Apply(t.Context(),
		nil)
	assert.ErrorContains(t, err, "cannot filter the network of rabbit1")
}

// scripts contains the shell scripts that faults run in containers.
var scripts = map[string]string{
	"clearScript": clearScript, "findScript": findScript + `echo "$found"`, "applyScript": applyScript,
	"probeScript": probeScript, "countScript": countScript, "flapScript": flapScript,
}

func shellcheck(t *testing.T, script string) (string, error) {
	t.Helper()
	path := needs.Program(t, "shellcheck")
	// SC2016 warns that variables are not expanded in single quotes. It is excluded because the scripts pass
	// such text to an inner shell, which expands it.
	cmd := exec.CommandContext(t.Context(), path, "--shell=bash", "--exclude=SC2016", "-")
	cmd.Stdin = strings.NewReader(script)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestScriptsPassShellcheck(t *testing.T) {
	for name, script := range scripts {
		out, err := shellcheck(t, script)
		assert.NoError(t, err, "%s: %s", name, out)
	}
	_, err := shellcheck(t, `rm $1`)
	assert.Error(t, err, "shellcheck must reject a faulty script")
}

// A connection to a closed port is refused, which counts as a response. A connection to the broadcast
// address fails locally, which does not count as a response.
func TestProbeDistinguishesRefusalFromLocalFailure(t *testing.T) {
	for address, want := range map[string]string{"127.0.0.1": `^\d+\n$`, "255.255.255.255": "^silent\n$"} {
		// The script's arguments are the address, port 1 and a timeout of one second. It prints the response time
		// in microseconds, or "silent".
		output, err := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", probeScript, "warren",
			address, "1", "1").Output()
		require.NoError(t, err)
		assert.Regexp(t, want, string(output), address)
	}
}
