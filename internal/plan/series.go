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
// replicas, which were added in RabbitMQ 3.13.
func (s State) HasQuorumQueueAPI() bool {
	for _, n := range s.Nodes {
		series, known := SeriesOf(n.Version.Or(""))
		if n.Running() && n.Member.Is(true) && (!known || !series.HasQuorumQueueAPI()) {
			return false
		}
	}
	return true
}

// SeriesCompatible reports whether the desired RabbitMQ release series (Desired.Series) can start on a
// node's existing data. It also returns true if the node has no data, if no series is desired, or if the
// version that wrote the data is unknown.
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

// AllOnSameSeries reports whether all nodes with a known version are on the same release series.
//
// Mixed series mean that a rolling upgrade was interrupted. refuseUpgrade normally refuses an upgrade while
// feature flags are disabled, but makes an exception if the series are mixed. The upgrade can then finish,
// and the reconcile job enables the flags afterwards.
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
