package plan

import (
	"strings"

	"warren/topology"
)

// SeriesOf is the series of a version such as "4.3.6".
func SeriesOf(version string) (topology.Series, bool) {
	parts := strings.SplitN(version, ".", 3)
	if len(parts) < 2 {
		return topology.Series{}, false
	}
	series, err := topology.ParseSeries(parts[0] + "." + parts[1])
	return series, err == nil
}

// HasQuorumQueueAPI reports whether every running member has the management API for replicas of quorum
// queues.
func (s State) HasQuorumQueueAPI() bool {
	for _, n := range s.Nodes {
		series, known := SeriesOf(n.Version.Or(""))
		if n.Running() && n.Member.Is(true) && (!known || !series.HasQuorumQueueAPI()) {
			return false
		}
	}
	return true
}

// SeriesFits reports whether the image can take over a node's data, as far as it is known what wrote them.
func (e *Evaluator) SeriesFits(n Node) bool {
	from, known := e.SeriesOf(n)
	return !known || e.Want.Series == topology.Series{} || n.Data.Is(false) ||
		from.SupportsUpgradeTo(e.Want.Series)
}

// SeriesOf is the series that a node runs, or that wrote its data last.
func (e *Evaluator) SeriesOf(n Node) (topology.Series, bool) {
	version, known := n.Version.Get()
	if !known {
		return topology.Series{}, false
	}
	return SeriesOf(version)
}

// OneSeries reports whether all nodes of which it is known run one series: an upgrade that was interrupted
// goes on, and enables its flags at its end.
func (e *Evaluator) OneSeries() bool {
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

// DisabledFlags are the stable feature flags that are not enabled.
func (e *Evaluator) DisabledFlags() []string {
	var names []string
	for _, f := range e.Flags {
		if f.Stable && !f.Enabled {
			names = append(names, f.Name)
		}
	}
	return names
}
