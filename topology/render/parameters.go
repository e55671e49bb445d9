package render

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/topology"
)

// RuntimeParameters renders the term of advanced.config that makes room for Warren's records. The equivalent
// key of rabbitmq.conf would keep a release before 4.4.1 from starting.
//
// RabbitMQ stores the keys runtime_parameters.limits.* of rabbitmq.conf in the same setting, which the term
// replaces as a whole. It therefore has to repeat them, and limits contains their values by component.
func RuntimeParameters(limits map[string]string) string {
	terms := fmt.Sprintf("{global, [{max_value_size, %d}]}", topology.MaxRecordBytes)
	if len(limits) > 0 {
		var pairs []string
		for _, component := range slices.Sorted(maps.Keys(limits)) {
			pairs = append(pairs, fmt.Sprintf("{<<%q>>, %s}", component, limits[component]))
		}
		terms += ", {limits, [" + strings.Join(pairs, ", ") + "]}"
	}
	return "{runtime_parameters, [" + terms + "]}"
}
