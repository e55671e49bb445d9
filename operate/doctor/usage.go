package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"warren/internal/english"
	"warren/topology"
)

func (n NodeStatus) shortOfMemory() bool {
	return n.MemoryAlarm || Usage{n.MemoryUsed, n.MemoryWatermark}.nearLimit() || n.Crash.OutOfMemory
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

// topMemory names the queues and users that account for a large part of a node's memory. Merely being the
// largest proves nothing, because the cause may be gone, as it usually is after a restart.
func (s *Status) topMemory(n NodeStatus) string {
	const parts = 4
	inspected := s.service.inspections[n.Name]
	amounts := map[string]int64{}
	for _, q := range inspected.Sizes {
		amounts["the queue "+QueueName(q.QueueID)] = q.Memory
	}
	for _, c := range inspected.Clients {
		title := fmt.Sprintf("%s and %s of the user %s", english.Plural(int(c.Connections), "connection"),
			english.Plural(int(c.Channels), "channel"), c.User)
		amounts[title] = topology.ClientMemory(c.Connections, c.Channels)
	}
	threshold := max(n.MemoryUsed, n.MemoryWatermark) / parts
	maps.DeleteFunc(amounts, func(_ string, bytes int64) bool { return bytes < threshold })
	return cmp.Or(largest("much of the memory is used by", amounts, english.Bytes),
		"; the cause is not known, because no queue or user was found to use a quarter of the memory")
}

// topDisk names the queues and streams that use the most space on a node's disk.
func (s *Status) topDisk(n NodeStatus) string {
	amounts := map[string]int64{}
	for _, q := range s.service.inspections[n.Name].Sizes {
		amounts[QueueName(q.QueueID)] = q.Disk
	}
	return largest("largest queues and streams", amounts, english.Bytes)
}

// topUsersOn names the users with the most connections and channels on one node.
func (s *Status) topUsersOn(n NodeStatus) string {
	return topUsers(s.service.inspections[n.Name].Clients)
}

// topUsers is like topUsersOn for the whole cluster.
func (s *Status) topUsers() string {
	var clients []userClients
	for _, inspected := range s.service.inspections {
		clients = append(clients, inspected.Clients...)
	}
	return topUsers(clients)
}

func topUsers(clients []userClients) string {
	connections, channels := map[string]int64{}, map[string]int64{}
	for _, c := range clients {
		connections[c.User] += c.Connections
		channels[c.User] += c.Channels
	}
	return largest("users with the most connections", connections, formatInt) +
		largest("with the most channels", channels, formatInt)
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
