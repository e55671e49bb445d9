package fault

import (
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// nowhere is where no engine answers.
const nowhere = "unix:///nosuch"

// A fault that can't be injected says why.
func TestFaultsOfHostsSayWhatTheyNeed(t *testing.T) {
	single := enginetest.Open(t, topology.Config{})
	spread := enginetest.Open(t, topology.Config{Hosts: enginetest.Hosts(nowhere)})
	for _, f := range OfHosts() {
		assert.Error(t, f.Available(single), f.Name)
		assert.Error(t, f.Available(spread), "%s: the hosts are no lab and do not answer", f.Name)
	}
	assert.NoError(t, healHosts(t.Context(), single), "there is nothing to heal")
	assert.Error(t, healHosts(t.Context(), spread), "nobody knows what is left on them")
}

// A host that refuses connections is there, also if no agent listens on it.
func TestARefusalIsAnAnswer(t *testing.T) {
	assert.NoError(t, labHost{address: "127.0.0.1"}.ping(t.Context()))
}

// The doctor finds what is left on the hosts that answer.
func TestWhatIsLeftOnHostsIsFound(t *testing.T) {
	engine := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /containers/json": enginetest.Says(`[{"Id": "0123456789abcdef"}]`),
	}}
	c := enginetest.Open(t, topology.Config{Hosts: enginetest.Hosts(engine.Start(t))})
	left, err := Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Equal(t, []string{"host h1: a container 0123456789ab that injects a fault"}, left)
	require.Error(t, healHosts(t.Context(), c), "two of the hosts are gone")
	assert.Contains(t, engine.Requests(), "DELETE /containers/0123456789abcdef")
}

// Whoever runs on one of the hosts could not heal another one that drops all its packets. Engines at sockets
// are reached all the same, as those of a lab are.
func TestACutMustNotKeepOutWhoHealsIt(t *testing.T) {
	hosts := enginetest.Hosts(nowhere)
	first := []net.Addr{&net.IPNet{IP: net.ParseIP(hosts[0].Address), Mask: net.CIDRMask(24, 32)}}
	require.NoError(t, checkOutsider(first, hosts))
	hosts[1].Engine = "ssh://root@192.0.2.2"
	require.ErrorContains(t, checkOutsider(first, hosts), "this one is host h1")
	require.NoError(t, checkOutsider(nil, hosts))
}

// fakeHostIptables keeps the rules of each table in a file beside itself.
const fakeHostIptables = `#!/bin/bash
rules=$0-$3
touch "$rules"
shift 3
case $1 in
-S) cat "$rules" ;;
-I) echo "-A ${*:2}" >>"$rules" ;;
-D) sed -i "\|^-A ${*:2}\$|d" "$rules" ;;
esac`

// TestFiltersOfHostsAreFoundAndCleared changes tables that are none of the kernel's.
func TestFiltersOfHostsAreFoundAndCleared(t *testing.T) {
	folder := t.TempDir()
	for name, program := range map[string]string{"iptables": fakeHostIptables, "netfault": "#!/bin/bash"} {
		require.NoError(t, os.WriteFile(filepath.Join(folder, name), []byte(program), 0o700))
	}
	t.Setenv("PATH", folder+":"+os.Getenv("PATH"))
	run := func(script string, args ...string) string {
		command := append([]string{"-euo", "pipefail", "-c", script, "warren", hostRuleComment}, args...)
		said, err := exec.CommandContext(t.Context(), "bash", command...).CombinedOutput()
		require.NoError(t, err, "%s", said)
		return string(said)
	}
	const address = "192.0.2.1"
	run(hostCutScript, address)
	run(hostDelayScript, "42", "5ms", address)
	rules, err := os.ReadFile(filepath.Join(folder, "iptables-mangle"))
	require.NoError(t, err)
	assert.Equal(t, 2, strings.Count(string(rules), "-d "+address), "%s", rules)
	assert.Equal(t, 3, strings.Count(run(hostFindScript), "\n"))
	assert.Empty(t, run(hostClearScript))
	assert.Empty(t, run(hostFindScript))
}

// TestHostScriptsAreWellFormed returns well formed.
func TestHostScriptsAreWellFormed(t *testing.T) {
	bash, err := exec.LookPath("bash")
	require.NoError(t, err)
	for name, script := range map[string]string{
		"clear": hostClearScript, "cut": hostCutScript, "slow": hostDelayScript,
	} {
		said, err := exec.CommandContext(t.Context(), bash, "-n", "-c", script).CombinedOutput()
		assert.NoErrorf(t, err, "%s: %s", name, said)
	}
}
