package doctor

// Usage is how much of something is in use, and how much there is; 0 if that is not known.
type Usage struct {
	Used  int64 `json:"used"`
	Limit int64 `json:"limit"`
}

// near reports whether four fifths or more are in use.
func (u Usage) near() bool { return u.Limit > 0 && 5*u.Used >= 4*u.Limit }

// checkLimits warns of what is about to run out.
func (s Status) checkLimits(problems *problemList) {
	warn := func(kind Kind, subject, what string, u Usage) {
		if u.near() {
			problems.add(kind, Warning, subject, "has %d of at most %d %s", u.Used, u.Limit, what)
		}
	}
	connections := 0
	for _, n := range s.Nodes {
		// The watermark is a share of the container's limit, so it comes first.
		if !n.MemoryAlarm && (Usage{n.MemoryUsed, n.MemoryLimit}).near() {
			problems.add(MemoryLow, Warning, n.Name, "uses %s of memory, and blocks publishers at %s",
				Bytes(n.MemoryUsed), Bytes(n.MemoryLimit))
		}
		if !n.DiskAlarm && n.DiskFree > 0 && n.DiskFree < 2*n.DiskFreeLimit {
			problems.add(DiskLow, Warning, n.Name, "has %s of free disk space, and blocks publishers at %s",
				Bytes(n.DiskFree), Bytes(n.DiskFreeLimit))
		}
		warn(DescriptorsLow, n.Name, "open files", n.Descriptors)
		warn(ProcessesLow, n.Name, "Erlang processes", n.Processes)
		warn(ConnectionsLow, n.Name, "connections", Usage{int64(n.Connections), int64(s.ConnectionMax)})
		connections += n.Connections
	}
	if left := (len(s.Nodes) - 1) * s.ConnectionMax; (Usage{int64(connections), int64(left)}).near() {
		problems.add(ConnectionsLow, Warning, "", "the cluster has %d connections, and accepts %d while one node "+
			"is down", connections, left)
	}
	for _, b := range s.LoadBalancers {
		warn(ConnectionsLow, b.Container, "connections", b.Connections)
	}
}
