package stackconfig

import (
	"fmt"
	"math"
	"path"
	"strings"

	"warren/topology"
)

const (
	sizeRemedy = "write a number and a unit, such as 2GB or 512MiB"

	// noMemoryLimit is what an operator writes to have none.
	noMemoryLimit = "none"
	// minMemoryLimit keeps the default watermark at MinWatermarkBytes.
	minMemoryLimit = 320 << 20

	// minWatermark is a hundredth: no machine is so large that less of its memory would be sensible.
	minWatermark = 0.01
	// maxSafeWatermark is the highest share that RabbitMQ recommends (https://www.rabbitmq.com/docs/memory).
	maxSafeWatermark = 0.7
	// MinWatermarkBytes is an idle node's memory, 118 to 143 MiB, and room for some messages. A node whose
	// watermark lies below what it takes when idle blocks publishers forever.
	MinWatermarkBytes = 192 << 20
	// maxMemoryShare is how much of one machine's memory all its nodes together may fill before they block
	// publishers.
	maxMemoryShare = 0.75

	// minDiskFreeLimit is RabbitMQ's own default. Less is a number whose unit was forgotten.
	minDiskFreeLimit = 50_000_000

	// minConnectionMax leaves room for Warren's own clients: a producer that looks for its queue's leader
	// tries a connection to every node, and a consumer and the command line come on top.
	minConnectionMax = 16
	// minSafeHeartbeat is in seconds.
	minSafeHeartbeat = 5
)

func checkMemoryLimit(c checker, limit topology.Size) {
	switch bytes := limit.Bytes(); {
	case limit == noMemoryLimit:
	case bytes == 0:
		c.invalid(string(limit), sizeRemedy+", or "+noMemoryLimit)
	case bytes < minMemoryLimit:
		c.add("is "+quoted(limit)+", too little for a node", "use at least 320MiB")
	}
}

func checkWatermark(c checker, share float64) {
	remedy := fmt.Sprintf("write a share of memory from %v to 1, such as 0.6", minWatermark)
	limit, nodes := float64(c.MemoryLimit.Bytes()), float64(len(c.Nodes))
	switch {
	case math.IsNaN(share) || share < 0 || share > 1:
		c.add(fmt.Sprintf("is %v", share), remedy)
	case share < minWatermark:
		c.add(fmt.Sprintf("is %v, at which publishers would always be blocked", share), remedy)
	case c.MemoryLimit == noMemoryLimit && !c.HasHosts() && share*nodes > maxMemoryShare:
		c.add(fmt.Sprintf("is %v, and without a memory limit %v nodes may take %.0f %% of their machine",
			share, nodes, 100*share*nodes),
			fmt.Sprintf("write %.2f or less, or set warren:memoryLimit", math.Floor(maxMemoryShare/nodes*100)/100))
	case limit >= minMemoryLimit && share*limit < MinWatermarkBytes:
		c.add(fmt.Sprintf("is %v, which is %d MiB of warren:memoryLimit: an idle node takes almost as much, "+
			"and would block publishers", share, int64(share*limit)>>20),
			fmt.Sprintf("raise one of them so that their product is at least %d MiB", MinWatermarkBytes>>20))
	}
}

func checkDiskFreeLimit(c checker, limit topology.Size) {
	switch bytes := limit.Bytes(); {
	case bytes == 0:
		c.invalid(string(limit), sizeRemedy)
	case bytes < minDiskFreeLimit:
		c.add(fmt.Sprintf("is %q, less than RabbitMQ's own limit of 50 MB", limit), sizeRemedy)
	}
}

func checkConnectionMax(c checker, n int) {
	most := topology.MostConnections(topology.MaxOpenFiles)
	remedy := fmt.Sprintf("write how many connections each node accepts, from %d to %d", minConnectionMax, most)
	switch {
	case n < minConnectionMax:
		c.add(fmt.Sprintf("is %d, too few for Warren's own clients", n), remedy)
	case n > most:
		c.add(fmt.Sprintf("is %d, for which a node needs more open files than the kernel allows, %d",
			n, topology.MaxOpenFiles), remedy)
	}
}

func checkDataDirectory(c checker, directory string) {
	if directory == "" {
		return
	}
	// Docker separates the parts of a bind mount with colons.
	if !path.IsAbs(directory) || path.Clean(directory) == "/" || !printable(directory) ||
		strings.Contains(directory, ":") {
		c.invalid(directory, "write an absolute path without a colon, such as /mnt/rabbitmq")
	}
}
