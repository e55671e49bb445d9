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

// If Warren runs on one of the stack's hosts and reaches another host's engine over SSH, a partition
// between the two would prevent Warren from healing that host. Engines that are reached through Unix
// sockets, like those of simulated hosts, are not affected by the partition.
func TestPartitionMustNotPreventHealing(t *testing.T) {
	hosts := enginetest.Hosts(unreachableEngine)
	firstHostAddresses := []net.Addr{&net.IPNet{IP: net.ParseIP(hosts[0].Address), Mask: net.CIDRMask(24, 32)}}
	require.NoError(t, checkOutsideMachine(firstHostAddresses, hosts))
	hosts[1].Engine = "ssh://root@192.0.2.2"
	require.ErrorContains(t, checkOutsideMachine(firstHostAddresses, hosts), "this machine is host h1")
	require.NoError(t, checkOutsideMachine(nil, hosts))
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
