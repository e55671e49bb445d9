package stackconfig

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"pgregory.net/rapid"

	"warren/topology"
)

// hostsInZones returns one host for each of the given zones, named h1, h2 and so on.
func hostsInZones(zones ...string) []topology.Host {
	var hosts []topology.Host
	for i, zone := range zones {
		hosts = append(hosts, topology.Host{Name: "h" + string(rune('1'+i)), Zone: zone})
	}
	return hosts
}

func TestSpread(t *testing.T) {
	for name, c := range map[string]struct {
		hosts []topology.Host
		// pins has one entry for each member to place: the host that the member must use, or "" for any host.
		pins []string
		// want is the expected host of each member, or "" if the member cannot be placed.
		want []string
	}{
		"one zone, in order": {hostsInZones("", "", ""), []string{"", "", ""}, []string{"h1", "h2", "h3"}},
		"zones first, then hosts": {hostsInZones("a", "a", "b", "c"), []string{"", "", ""},
			[]string{"h1", "h3", "h4"}},
		"a zone is reused once all zones are used": {hostsInZones("a", "a", "b"), []string{"", "", ""},
			[]string{"h1", "h3", "h2"}},
		"a pin": {hostsInZones("a", "b", "c"), []string{"h3", "", ""},
			[]string{"h3", "h1", "h2"}},
		"a pin counts for its zone": {hostsInZones("a", "a", "b"), []string{"", "h1"}, []string{"h3", "h1"}},
		"more members than hosts":   {hostsInZones("", ""), []string{"", "", ""}, []string{"h1", "h2", ""}},
		"a pin to an unknown host":  {hostsInZones("", ""), []string{"h9", ""}, []string{"", "h1"}},
		"two pins to one host":      {hostsInZones("", ""), []string{"h2", "h2"}, []string{"h2", ""}},
		"zones are ordered by name": {hostsInZones("c", "b", "a"), []string{"", "", ""},
			[]string{"h3", "h2", "h1"}},
	} {
		assert.Equal(t, c.want, spread(c.hosts, c.pins), name)
	}
}

// A zone is critical if the members in the other zones do not form a majority. The assignments parameter of
// criticalZonesAmong lists the hosts that have a member.
func TestCriticalZones(t *testing.T) {
	threeZones := hostsInZones("a", "b", "c")
	assert.Empty(t, criticalZonesAmong(threeZones, []string{"h1", "h2", "h3"}))
	twoZones := hostsInZones("a", "a", "b")
	assert.Equal(t, []string{"a"}, criticalZonesAmong(twoZones, []string{"h1", "h2", "h3"}))
	assert.Equal(t, []string{"a", "b"}, criticalZonesAmong(hostsInZones("a", "b"), []string{"h1", "h2"}),
		"half of the members is not a majority")
	assert.Equal(t, []string{""}, criticalZonesAmong(hostsInZones("", ""), []string{"h1", "h2"}))
}

// Each member must get its own host. If a zone still has a free host, no other zone may exceed that zone's
// member count by more than one. Replacing a host within its zone must not move the members on other hosts.
func TestSpreadProperties(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		hosts := hostsInZones(rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c"}), 3, 9).Draw(t, "zones")...)
		assignments := spread(hosts, make([]string, rapid.IntRange(1, len(hosts)).Draw(t, "members")))
		membersPerZone := map[string]int{}
		seen := map[string]bool{}
		for _, hostName := range assignments {
			i := slices.IndexFunc(hosts, func(h topology.Host) bool { return h.Name == hostName })
			assert.GreaterOrEqual(t, i, 0)
			assert.False(t, seen[hostName], "two members are on %s", hostName)
			seen[hostName] = true
			membersPerZone[hosts[i].Zone]++
		}
		for _, h := range hosts {
			for zone, n := range membersPerZone {
				if !seen[h.Name] {
					assert.LessOrEqual(t, n, membersPerZone[h.Zone]+1,
						"zone %s has too many members compared with zone %s, where %s is free", zone,
						h.Zone, h.Name)
				}
			}
		}

		// Replace one host with a host named "new" in the same zone.
		replacedIndex := rapid.IntRange(0, len(hosts)-1).Draw(t, "lost")
		newHosts := slices.Clone(hosts)
		newHosts[replacedIndex].Name = "new"
		for i, hostName := range spread(newHosts, make([]string, len(assignments))) {
			want := assignments[i]
			if want == hosts[replacedIndex].Name {
				want = "new"
			}
			assert.Equal(t, want, hostName)
		}
	})
}

// Host h2 is removed, and its replacement h4, which is in the same zone, comes last in the list. Only the
// member that was on h2 may move.
func TestAHostAtTheEndOfTheListMovesNothingElse(t *testing.T) {
	hosts := hostsInZones("a", "b", "c", "b")
	before := spread(hosts[:3], make([]string, 3))
	after := spread(slices.Delete(hosts, 1, 2), make([]string, 3))
	assert.Equal(t, []string{"h1", "h2", "h3"}, before)
	assert.Equal(t, []string{"h1", "h4", "h3"}, after)
}
