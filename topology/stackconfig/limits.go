package stackconfig

import (
	"fmt"
	"math"
	"path"
	"strings"

	"warren/topology"
)

const (
	sizeRemedy = "use a number and a unit, such as 2GB or 512MiB"

	// noMemoryLimit is the value of warren:memoryLimit that disables the limit.
	noMemoryLimit = "none"
	// minMemoryLimit is the lowest accepted value of warren:memoryLimit, in bytes. The memory high watermark
	// is a fraction of that limit. With a lower limit, the default fraction would amount to less than
	// MinWatermarkBytes.
	minMemoryLimit = 320 << 20

	// minWatermark is the lowest accepted memory high watermark, 1 % of the memory. No machine is so large
	// that a lower watermark would make sense.
	minWatermark = 0.01
	// maxSafeWatermark is the highest watermark that RabbitMQ recommends
	// (https://www.rabbitmq.com/docs/memory).
	maxSafeWatermark = 0.7
	// MinWatermarkBytes is the lowest accepted memory high watermark in bytes. It covers the memory of an idle
	// node, 118 to 143 MiB, plus room for some messages. A node whose watermark is below its idle memory use
	// blocks publishers forever.
	MinWatermarkBytes = 192 << 20
	// maxMemoryShare is the fraction of a machine's memory that all nodes on it may use together before they
	// block publishers.
	maxMemoryShare = 0.75

	// minDiskFreeLimit is the lowest accepted disk free limit in bytes, which is RabbitMQ's default. A lower
	// value usually means that the unit was forgotten.
	minDiskFreeLimit = 50_000_000

	// minConnectionMax is the lowest accepted value of warren:connectionMax. It leaves room for Warren's own
	// clients: a producer that looks for its queue's leader opens a connection to every node, and consumers
	// and the command-line tool need connections too.
	minConnectionMax = 16
	// minSafeHeartbeat is the shortest heartbeat, in seconds, that does not cause a warning.
	minSafeHeartbeat = 5
)

func checkMemoryLimit(c checker, limit topology.Size) {
	switch bytes := limit.Bytes(); {
	case limit == noMemoryLimit:
	case bytes == 0:
		c.invalid(string(limit), sizeRemedy+", or "+noMemoryLimit)
	case bytes < minMemoryLimit:
		c.add("is "+quoted(limit)+", which is too little for a node", "use at least 320MiB")
	}
}

// checkWatermark validates warren:memoryHighWatermark, the fraction of its memory at which a node blocks
// publishers.
func checkWatermark(c checker, watermark float64) {
	remedy := fmt.Sprintf("use a fraction of the memory from %v to 1, such as 0.6", minWatermark)
	limit := float64(c.MemoryLimit.Bytes())
	nodes := float64(len(c.Nodes))
	switch {
	case math.IsNaN(watermark) || watermark < 0 || watermark > 1:
		c.add(fmt.Sprintf("is %v", watermark), remedy)
	case watermark < minWatermark:
		c.add(fmt.Sprintf("is %v, at which publishers would always be blocked", watermark), remedy)
	case c.MemoryLimit == noMemoryLimit && !c.HasHosts() && watermark*nodes > maxMemoryShare:
		c.add(fmt.Sprintf("is %v, so without a memory limit, %v nodes could use %.0f %% of the machine's memory",
			watermark, nodes, 100*watermark*nodes),
			fmt.Sprintf("use %.2f or less, or set warren:memoryLimit", math.Floor(maxMemoryShare/nodes*100)/100))
	case limit >= minMemoryLimit && watermark*limit < MinWatermarkBytes:
		c.add(fmt.Sprintf("is %v, which is only %d MiB of warren:memoryLimit. An idle node uses almost that "+
			"much, and would block publishers", watermark, int64(watermark*limit)>>20),
			fmt.Sprintf("raise either setting so that their product is at least %d MiB", MinWatermarkBytes>>20))
	}
}

func checkDiskFreeLimit(c checker, limit topology.Size) {
	switch bytes := limit.Bytes(); {
	case bytes == 0:
		c.invalid(string(limit), sizeRemedy)
	case bytes < minDiskFreeLimit:
		c.add(fmt.Sprintf("is %q, which is less than RabbitMQ's default of 50 MB", limit), sizeRemedy)
	}
}

func checkConnectionMax(c checker, n int) {
	maxConnections := topology.MaxConnections(topology.MaxOpenFiles)
	remedy := fmt.Sprintf("use a connection limit per node from %d to %d", minConnectionMax, maxConnections)
	switch {
	case n < minConnectionMax:
		c.add(fmt.Sprintf("is %d, which is too few for Warren's own clients", n), remedy)
	case n > maxConnections:
		c.add(fmt.Sprintf("is %d, which requires more open files than the kernel's limit of %d",
			n, topology.MaxOpenFiles), remedy)
	}
}

func checkDataDirectory(c checker, directory string) {
	if directory == "" {
		return
	}
	// Docker separates the parts of a bind mount with colons.
	if !path.IsAbs(directory) || path.Clean(directory) == "/" || !isPrintable(directory) ||
		strings.Contains(directory, ":") {
		c.invalid(directory, "use an absolute path without a colon, such as /mnt/rabbitmq")
	}
}
