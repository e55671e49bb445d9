package fault

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/enginetest"
	"warren/topology"
)

// unreachableEngine is an address at which no Docker engine is listening.
const unreachableEngine = "unix:///nosuch"

func TestHostFaultsAreUnavailableWithoutWorkingHosts(t *testing.T) {
	singleEngine := enginetest.Open(t, topology.Config{})
	multiHost := enginetest.Open(t, topology.Config{Hosts: enginetest.Hosts(unreachableEngine)})
	for _, f := range HostFaults() {
		assert.Error(t, f.Available(singleEngine), f.Name)
		assert.Error(t, f.Available(multiHost), "%s: the hosts are not simulated and do not respond", f.Name)
	}
	assert.NoError(t, healHosts(t.Context(), singleEngine), "there is nothing to heal")
	assert.Error(t, healHosts(t.Context(), multiHost), "hosts that do not respond may still have faults")
}

// ping must treat a refused connection as a response: the host is up, even though no agent is listening on
// it.
func TestRefusedConnectionCountsAsResponse(t *testing.T) {
	assert.NoError(t, labHost{address: "127.0.0.1"}.ping(t.Context()))
}

// Leftovers are found on the hosts that respond, even if other hosts do not.
func TestLeftoversOnHostsAreFound(t *testing.T) {
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /containers/json": enginetest.RespondJSON(`[{"Id": "0123456789abcdef"}]`),
	}}
	c := enginetest.Open(t, topology.Config{Hosts: enginetest.Hosts(engine.Start(t))})
	leftovers, err := Leftovers(t.Context(), c)
	require.NoError(t, err)
	assert.Equal(t, []string{"host h1: a container 0123456789ab that injects a fault"}, leftovers)
	require.Error(t, healHosts(t.Context(), c), "two of the hosts are unreachable")
	assert.Contains(t, engine.Requests(), "DELETE /containers/0123456789abcdef")
}

func TestNetworkFaultsRefuseAHostThatIsThisMachine(t *testing.T) {
	outputs := enginetest.Open(t, topology.Config{Hosts: enginetest.Hosts(unreachableEngine)}).Outputs()
	outputs.Hosts[0].Address = "127.0.0.1"
	c, err := cluster.Open(outputs)
	require.NoError(t, err)
	defer c.Close()

	const refusal = "this machine is host h1"
	assert.ErrorContains(t, needsHosts(c), refusal)
	assertNetworkFaultsFail(t, c, refusal)
}

// assertNetworkFaultsFail checks that a delay and a partition of the hosts both fail with the given message.
func assertNetworkFaultsFail(t *testing.T, c *cluster.Cluster, message string) {
	t.Helper()
	_, err := delayHosts(time.Millisecond)(t.Context(), c, Target{})
	assert.ErrorContains(t, err, message)
	_, err = isolateHosts(t.Context(), c, "cut h1 off", func(h topology.Host) bool { return h.Name == "h1" })
	assert.ErrorContains(t, err, message)
}

// fakeHostIptables imitates `iptables -w -t TABLE ...`. It stores the rules of each table ($3) in a file
// next to the script, such as iptables-mangle.
const fakeHostIptables = `#!/bin/bash
rules=$0-$3
touch "$rules"
shift 3
case $1 in
-S) cat "$rules" ;;
-I) echo "-A ${*:2}" >>"$rules" ;;
-D) sed -i.old "\|^-A ${*:2}\$|d" "$rules" ;;
esac`

// This test uses a fake iptables, so it does not change the kernel's tables.
func TestHostFiltersAreFoundAndCleared(t *testing.T) {
	dir := t.TempDir()
	for name, program := range map[string]string{"iptables": fakeHostIptables, "netfault": "#!/bin/bash"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(program), 0o700))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	run := func(script string, args ...string) string {
		command := append([]string{"-euo", "pipefail", "-c", script, "warren", hostRuleComment}, args...)
		output, err := exec.CommandContext(t.Context(), "bash", command...).CombinedOutput()
		require.NoError(t, err, "%s", output)
		return string(output)
	}
	const address = "192.0.2.1"
	run(hostCutScript, address)
	// The arguments are the number of the netfilter queue, the delay and the address.
	run(hostDelayScript, "42", "5ms", address)
	rules, err := os.ReadFile(filepath.Join(dir, "iptables-mangle"))
	require.NoError(t, err)
	// The cut and the delay each add one rule for outgoing packets to the mangle table.
	assert.Equal(t, 2, strings.Count(string(rules), "-d "+address), "%s", rules)
	// The cut adds two rules, and the delay adds one.
	assert.Equal(t, 3, strings.Count(run(hostFindScript), "\n"))
	assert.Empty(t, run(hostClearScript))
	assert.Empty(t, run(hostFindScript))
}

func TestHostScriptsAreWellFormed(t *testing.T) {
	bash, err := exec.LookPath("bash")
	require.NoError(t, err)
	for name, script := range map[string]string{
		"clear": hostClearScript, "cut": hostCutScript, "slow": hostDelayScript,
	} {
		output, err := exec.CommandContext(t.Context(), bash, "-n", "-c", script).CombinedOutput()
		assert.NoErrorf(t, err, "%s: %s", name, output)
	}
}
