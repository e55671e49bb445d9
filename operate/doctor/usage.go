package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"warren/internal/english"
)

func (n NodeStatus) shortOfMemory() bool {
	return n.MemoryAlarm || Usage{n.MemoryUsed, n.MemoryLimit}.nearLimit() || n.Crash.OutOfMemory
}

func (n NodeStatus) shortOfDisk() bool {
	return n.DiskAlarm || n.DiskFree > 0 && n.DiskFree < 2*n.DiskFreeLimit
}

// largest returns a clause that names the three largest amounts, to be appended to a finding. It returns ""
// if all amounts are zero.
func largest(title string, amounts map[string]int64, format func(int64) string) string {
	names := slices.SortedFunc(maps.Keys(amounts), func(a, b string) int {
		return cmp.Or(cmp.Compare(amounts[b], amounts[a]), cmp.Compare(a, b))
	})
	var parts []string
	for _, name := range names[:min(len(names), 3)] {
		if amounts[name] > 0 {
			parts = append(parts, fmt.Sprintf("%s (%s)", name, format(amounts[name])))
		}
	}
	return reportIf(len(parts) > 0, "; %s: %s", title, strings.Join(parts, ", "))
}

func formatInt(n int64) string { return strconv.FormatInt(n, 10) }

// topMemory names the queues and users that are the likeliest to use up a node's memory.
func (s *Status) topMemory(n NodeStatus) string {
	amounts := map[string]int64{}
	for _, q := range s.service.inspections[n.Name].Sizes {
		amounts[QueueName(q.QueueID)] = q.Memory
	}
	return largest("queues with the most memory", amounts, english.Bytes) + s.topUsersOn(n)
}

// topDisk names the queues and streams that use the most space on a node's disk.
func (s *Status) topDisk(n NodeStatus) string {
	amounts := map[string]int64{}
	for _, q := range s.service.inspections[n.Name].Sizes {
		amounts[QueueName(q.QueueID)] = q.Disk
	}
	return largest("largest queues and streams", amounts, english.Bytes)
}

// topUsersOn is like topUsers for the connections of one node.
func (s *Status) topUsersOn(n NodeStatus) string {
	return s.topUsers(func(c clientConnection) bool { return c.Node == n.NodeName })
}

func anyConnection(clientConnection) bool { return true }

// topUsers names the users with the most connections and channels, among the connections that match.
func (s *Status) topUsers(matches func(clientConnection) bool) string {
	connections, channels := map[string]int64{}, map[string]int64{}
	for _, c := range s.service.connections {
		if matches(c) {
			connections[c.User]++
			channels[c.User] += c.Channels
		}
	}
	return largest("users with the most connections", connections, formatInt) +
		largest("with the most channels", channels, formatInt)
}

// limit is one limit of a user or a virtual host.
type limit struct {
	limits
	key string
}

// appliesTo reports whether a connection counts toward the limit.
func (l limit) appliesTo(c clientConnection) bool {
	return l.User != "" && c.User == l.User || l.VHost != "" && c.VHost == l.VHost
}

// lowestLimit returns the lowest limit on the connections or channels of a user in a virtual host.
func (s *service) lowestLimit(user, vhost string) (lowest limit, found bool) {
	for _, all := range s.limits {
		for _, key := range []string{"max-connections", "max-channels"} {
			l := limit{all, key}
			value, set := l.Value[key]
			applies := set && value >= 0 && l.appliesTo(clientConnection{User: user, VHost: vhost})
			if applies && (!found || value < lowest.Value[lowest.key]) {
				lowest, found = l, true
			}
		}
	}
	return lowest, found
}

// closingLimit returns the limit of 0 that keeps a user out of a virtual host, if there is one.
func (s *service) closingLimit(user, vhost string) (limit, bool) {
	l, found := s.lowestLimit(user, vhost)
	return l, found && l.Value[l.key] == 0
}

// usageOf returns how much of a limit is in use, and a clause that says by whom.
func (s *Status) usageOf(l limit) (used int64, byWhom string) {
	if l.key == "max-queues" {
		prefixes := map[string]int64{}
		for name := range s.queueNamesIn(l.VHost) {
			if end := strings.IndexAny(name, "-_0123456789"); end > 0 {
				name = name[:end] + "*"
			}
			prefixes[name]++
			used++
		}
		return used, largest("most common names", prefixes, formatInt)
	}
	for _, c := range s.service.connections {
		switch {
		case l.appliesTo(c) && l.key == "max-channels":
			used += c.Channels
		case l.appliesTo(c):
			used++
		}
	}
	return used, s.topUsers(l.appliesTo)
}

// queueNamesIn returns the set of the queues in a virtual host. Only the inspections list exclusive queues.
func (s *Status) queueNamesIn(vhost string) map[string]bool {
	names := map[string]bool{}
	for _, q := range s.Queues {
		if q.VHost == vhost {
			names[q.Name] = true
		}
	}
	for _, inspected := range s.service.inspections {
		for _, q := range inspected.Queues {
			if q.VHost == vhost {
				names[q.Name] = true
			}
		}
	}
	return names
}

// memoryRelief returns the steps that end a memory alarm at once, if the container has room for that.
func memoryRelief(n NodeStatus) []string {
	watermark := n.MemoryUsed + n.MemoryUsed/4
	if n.ContainerMemory > 0 {
		watermark = min(watermark, n.ContainerMemory*85/100) // The rest is for garbage collection.
	}
	if watermark <= n.MemoryUsed {
		return nil
	}
	return []string{
		"# If publishers cannot wait and the host has free memory, raise the limit until the node restarts:",
		dockerExec(n, "rabbitmqctl", "set_vm_memory_high_watermark", "absolute", formatInt(watermark)),
	}
}

// diskRelief returns the steps that end a disk alarm at once, unless the disk is too full for that.
func diskRelief(n NodeStatus) []string {
	const lowestLimit = 256 << 20
	if n.DiskFree/2 < lowestLimit {
		return nil
	}
	return []string{
		"# If publishers cannot wait, lower the limit. The change lasts until the node restarts:",
		dockerExec(n, "rabbitmqctl", "set_disk_free_limit", formatInt(n.DiskFree/2)),
	}
}
