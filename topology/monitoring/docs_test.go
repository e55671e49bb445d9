package monitoring

import (
	"cmp"
	"flag"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/stackconfig"
)

var update = flag.Bool("update", false, "write the table of alerts into docs/monitoring.md")

func TestDocumentationListsEveryAlert(t *testing.T) {
	const (
		path  = "../../docs/monitoring.md"
		begin = "<!-- Generated: go test ./topology/monitoring -update -->\n"
		end   = "\n<!-- End of what is generated. -->"
	)
	rules := Rules(testStack(t))
	slices.SortStableFunc(rules, func(a, b Rule) int { return cmp.Compare(a.Severity, b.Severity) })
	want := "\n| alert | severity | fires when | after |\n|---|---|---|---|\n"
	for _, r := range rules {
		// Spell out the units of the alert's delay, so that "5m" becomes "5 min" and "30s" becomes "30 s".
		after := cmp.Or(strings.NewReplacer("s", " s", "m", " min").Replace(formatDuration(r.For)), "at once")
		want += fmt.Sprintf("| `%s` | %s | %s | %s |\n", r.Name, r.Severity, r.When, after)
	}
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	head, rest, hasBegin := strings.Cut(string(text), begin)
	got, tail, hasEnd := strings.Cut(rest, end)
	require.True(t, hasBegin && hasEnd, "%s is missing %q or %q", path, begin, end)
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(head+begin+want+end+tail), 0o644))
		return
	}
	assert.Equal(t, want, got, "run go test ./topology/monitoring -update")
}

// The firewall table in the documentation must list every port that an external Prometheus scrapes in a
// multi-host stack.
func TestDocumentationListsTheScrapedPorts(t *testing.T) {
	text, err := os.ReadFile("../../docs/hosts.md")
	require.NoError(t, err)
	// documented collects the rows of the firewall table that apply to an external Prometheus.
	var documented string
	for line := range strings.Lines(string(text)) {
		if strings.HasSuffix(strings.TrimSpace(line), "and a Prometheus of your own |") {
			documented += line
		}
	}
	for _, tls := range []topology.TLS{topology.TLSOff, topology.TLSOptional} {
		cluster, err := stackconfig.New("test", topology.Config{Hosts: threeHosts, TLS: tls})
		require.NoError(t, err)
		s := FromExternal(cluster.Outputs(topology.Secrets{}))
		for _, target := range slices.Concat(s.Nodes, s.Balancers, s.Agents) {
			_, port, err := net.SplitHostPort(target.Address)
			require.NoError(t, err)
			assert.Contains(t, documented, port, target.Name)
		}
	}
}
