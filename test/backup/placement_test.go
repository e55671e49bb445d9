//go:build cluster

package backup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/lab/hosts"
	"warren/test/labtest"
	"warren/test/usertest"
	"warren/topology"
)

// placementLab is a set of simulated machines, which are numbered from 1.
type placementLab struct {
	*hosts.Lab
	t *testing.T
}

func newPlacementLab(t *testing.T, name string, machines int) placementLab {
	lab := labtest.Start(t, name, machines)
	require.NoError(t, lab.Load(t.Context(), testimage.Reference(), topology.LocalHAProxyImage))
	return placementLab{lab, t}
}

// placeOn returns the setting that lists the given machines under the given space-separated names.
func (l placementLab) placeOn(names string, machines ...int) string {
	var list []topology.Host
	for i, name := range strings.Fields(names) {
		h := l.Hosts[machines[i]-1]
		list = append(list, topology.Host{Name: name, Engine: h.Engine, Address: h.Address.String()})
	}
	return "warren:hosts: " + usertest.AsJSON(l.t, list)
}

// fillPlacedQueues publishes to a quorum queue on all nodes, a classic queue on rabbit1, and a quorum queue
// whose only replica is on rabbit2.
func (s *backupFixture) fillPlacedQueues() (l *ledger, queues []string) {
	s.declare(0, "classic", classicArguments)
	s.declare(1, "single",
		amqp.Table{"x-quorum-initial-group-size": 1, "x-queue-leader-locator": "client-local"})
	l = newLedger(s.T)
	queues = []string{"orders", "classic", "single"}
	for _, queue := range queues {
		s.fill(l, 0, queue, 100)
	}
	return l, queues
}

// TestAStackGrowsFromOneMachineToThreeHosts tries the edits that would separate the nodes on one machine from
// their data. It then moves the stack as docs/hosts.md describes.
//
//cluster:long
func TestAStackGrowsFromOneMachineToThreeHosts(t *testing.T) {
	lab := newPlacementLab(t, "grow", 4)
	threeHosts := lab.placeOn("h1 h2 h3", 1, 2, 3)
	s := newBackupFixture(t, 3)
	oneMachine := s.setting("warren:ports")
	s.rabbitmqctl("add_user", "by-hand", "its-password")
	l, queues := s.fillPlacedQueues()

	s.step("edits on one machine", func() {
		s.requireRefused(oneMachine, threeHosts, "docs/hosts.md#move-from-one-machine-to-three-hosts")
		s.requireRefused(oneMachine, "docker:host: "+lab.Hosts[0].Engine, "would keep none of its data")
		s.requireRefused(s.setting("warren:nodes"), "warren:nodes: [{name: a}, {name: b}, {name: c}]",
			"would keep none of its data")

		elsewhere := s.WithEnv("DOCKER_HOST=" + lab.Hosts[3].Engine)
		elsewhere.MustFail("none of its data was found", plainUp...)
		s.Edit(s.stackFile(), oneMachine, threeHosts)
		elsewhere.MustFail("none of its data was found", plainUp...)
		s.Edit(s.stackFile(), threeHosts, oneMachine)
	})

	s.step("the documented move", func() {
		s.runFromHostsPage("warren backup move.warren --key backup.key --yes")
		s.runFromHostsPage("warren backup --check move.warren --key backup.key")
		s.runFromHostsPage("warren status --queues")

		// A restore must not abandon the cluster on the old machine either.
		s.Edit(s.stackFile(), oneMachine, threeHosts)
		s.MustFail("has data", "warren", "restore", "move.warren", "--key", "backup.key", "--lost")
		s.Edit(s.stackFile(), threeHosts, oneMachine)

		s.runFromHostsPage("warren down")
		s.Edit(s.stackFile(), oneMachine, threeHosts)
		s.Edit(s.stackFile(), s.setting("warren:bindAddress"), "")
		s.Edit(s.stackFile(), "# warren:tls: required", "warren:tls: required")
		s.Edit(s.stackFile(), s.setting("warren:protect"), "warren:protect: true")
		s.runFromHostsPage("warren restore move.warren --key backup.key")
		s.runFromHostsPage("warren output users")
		s.runFromHostsPage("warren output caCertificate")

		before := s.c.Outputs()
		s.connect()
		assert.Len(s.T, s.c.Outputs().Hosts, 3)
		assert.True(s.T, before.Password == s.c.Outputs().Password, "the administrator's password must be kept")
		assert.Equal(s.T, "s3cret", s.c.Outputs().Users["app"].Password)
		s.rabbitmqctl("authenticate_user", "by-hand", "its-password")
		s.waitHealthy()
		assert.Zero(s.T, s.drainAndCheck(l, nil, queues...).Lost.Count)
	})
}

// TestEditsOfTheHostsKeepTheData changes the hosts of a stack that runs on three of them.
//
//cluster:long
func TestEditsOfTheHostsKeepTheData(t *testing.T) {
	lab := newPlacementLab(t, "edits", 6)
	placeOn := lab.placeOn
	threeHosts := placeOn("h1 h2 h3", 1, 2, 3)
	s := &backupFixture{User: usertest.New(t), parent: t}
	s.Run("warren", "init", s.Stack, "--tls", "off", "--image", testimage.Reference(), "--haproxy-image",
		topology.LocalHAProxyImage)
	s.Edit(s.stackFile(), s.setting("warren:bindAddress"), threeHosts)
	s.Run("warren", "up")
	s.connect()
	l, queues := s.fillPlacedQueues()

	s.step("edits on three hosts", func() {
		for _, c := range []struct{ setting, refusal string }{
			{"warren:bindAddress: 127.0.0.1", "would keep none of its data"},
			{placeOn("h4 h5 h6", 4, 5, 6), "would keep none of its data"},
			{placeOn("h1 h2 h3", 4, 5, 6), "would keep none of its data"},
			{placeOn("h4 h2 h3", 4, 2, 3), "classic"},
			{placeOn("h1 h4 h3", 1, 4, 3), "single"},
			{placeOn("h1 h2 h3", 1, 2, 4), "rabbit3 would abandon its data"},
			{placeOn("h1 h2 h3", 1, 3, 2), "its previous name"},
			{placeOn("h1 h3 h2", 1, 3, 2), "where rabbit3 is"},
			{placeOn("h1 h2 other", 1, 2, 3), "is now called other"},
		} {
			s.requireRefused(s.setting("warren:hosts"), c.setting, c.refusal)
		}
	})

	s.step("a node moves if the other nodes have its data", func() {
		s.Edit(s.stackFile(), s.setting("warren:hosts"), placeOn("h1 h2 h4", 1, 2, 4))
		s.Run(plainUp...)
		s.connect()
		s.waitHealthy()
		assert.Zero(s.T, s.drainAndCheck(l, nil, queues...).Lost.Count)
	})

	s.step("a host with a classic queue is given up only with --lost", func() {
		l = newLedger(t)
		s.fill(l, 1, "orders", 100)
		require.NoError(s.T, lab.PowerOff(t.Context(), lab.Hosts[0]))
		s.Edit(s.stackFile(), s.setting("warren:hosts"), placeOn("h5 h2 h4", 5, 2, 4))
		s.MustFail("the data of rabbit1 cannot be found", "warren", "up", "--yes")
		s.Run("warren", "up", "--yes", "--lost")
		s.connect()
		s.waitHealthy()
		assert.Zero(s.T, s.drainAndCheck(l, nil, "orders").Lost.Count)
	})
}

// plainUp deploys without any of the checks that `warren up` adds.
var plainUp = []string{"warren", "pulumi", "up", "--yes", "--skip-preview"}

// requireRefused temporarily replaces a setting, and requires that neither Warren nor Pulumi deploys the
// result.
func (s *backupFixture) requireRefused(setting, replacement, refusal string) {
	s.T.Helper()
	s.Edit(s.stackFile(), setting, replacement)
	output, err := s.Try("warren", "preview")
	require.Error(s.T, err, output)
	require.Contains(s.T, output, refusal)
	s.T.Log(output)
	s.MustFail(refusal, plainUp...)
	s.MustFail(refusal, "warren", "up", "--yes", "--lost")
	// Pulumi may have reformatted the line.
	key, _, _ := strings.Cut(replacement, ": ")
	s.Edit(s.stackFile(), s.setting(key), setting)
}

// setting returns the line of the stack file that sets a key.
func (s *backupFixture) setting(key string) string {
	text, err := os.ReadFile(filepath.Join(s.Dir, s.stackFile()))
	require.NoError(s.T, err)
	lines := strings.Split(string(text), "\n")
	i := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "  "+key+":") })
	require.GreaterOrEqual(s.T, i, 0, key)
	return strings.TrimSpace(lines[i])
}

// runFromHostsPage runs a command that docs/hosts.md must contain.
func (s *backupFixture) runFromHostsPage(command string) {
	page, err := os.ReadFile("../../docs/hosts.md")
	require.NoError(s.T, err)
	require.Contains(s.T, string(page), command+"\n")
	s.T.Log(s.Run(strings.Fields(command)...))
}
