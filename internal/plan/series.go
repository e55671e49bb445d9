package plan

import (
	"strings"

	"warren/topology"
)

// SeriesOf returns the release series of a version such as "4.3.6", and whether the version is valid.
func SeriesOf(version string) (topology.Series, bool) {
	parts := strings.SplitN(version, ".", 3)
	if len(parts) < 2 {
		return topology.Series{}, false
	}
	series, err := topology.ParseSeries(parts[0] + "." + parts[1])
	return series, err == nil
}

// HasQuorumQueueAPI reports whether every running member has the management API endpoints for quorum queue
// replicas.
func (s State) HasQuorumQueueAPI() bool {
	for _, n := range s.Nodes {
		series, known := SeriesOf(n.Version.Or(""))
		if n.Running() && n.Member.Is(true) && (!known || !series.HasQuorumQueueAPI()) {
			return false
		}
	}
	return true
}

// SeriesCompatible reports whether the image can use a node's data. It returns true if the version that
// wrote the data is unknown.
func (e *Evaluator) SeriesCompatible(n Node) bool {
	from, known := e.SeriesOf(n)
	return !known || e.Desired.Series == topology.Series{} || n.HasData.Is(false) ||
		from.SupportsUpgradeTo(e.Desired.Series)
}

// SeriesOf returns the series that a node is running or that last wrote its data, and whether it is known.
func (e *Evaluator) SeriesOf(n Node) (topology.Series, bool) {
	version, known := n.Version.Get()
	if !known {
		return topology.Series{}, false
	}
	return SeriesOf(version)
}

// AllOnSameSeries reports whether all nodes with a known version are on the same series. If they are not,
// an upgrade was interrupted. It is allowed to continue, and enables its feature flags at the end.
func (e *Evaluator) AllOnSameSeries() bool {
	first := topology.Series{}
	for _, n := range e.Nodes {
		series, known := e.SeriesOf(n)
		switch {
		case !known:
		case first == topology.Series{}:
			first = series
		case series != first:
			return false
		}
	}
	return true
}

// DisabledFlags returns the names of the stable feature flags that are not enabled.
func (e *Evaluator) DisabledFlags() []string {
	var names []string
	for _, f := range e.Flags {
		if f.Stable && !f.Enabled {
			names = append(names, f.Name)
		}
	}
	return names
}
