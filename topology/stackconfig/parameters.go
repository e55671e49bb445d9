package stackconfig

import (
	"maps"
	"strconv"
	"strings"

	"warren/topology"
	"warren/topology/render"
)

// keepParameterLimits repeats the operator's limits on the numbers of shovels and other runtime parameters in
// advanced.config, where Warren's own setting would otherwise erase them. See [render.RuntimeParameters]. Of
// two terms with the same key, RabbitMQ uses the last.
func keepParameterLimits(c *topology.Cluster) {
	limits := map[string]string{}
	settings, _ := parseConf(c.RabbitMQConf)
	for _, s := range settings {
		component, isLimit := strings.CutPrefix(s.Key, "runtime_parameters.limits.")
		// RabbitMQ itself rejects a value that is not a number.
		if _, err := strconv.Atoi(s.Value); isLimit && err == nil {
			limits[component] = s.Value
		}
	}
	if len(limits) == 0 {
		return
	}
	terms := render.RuntimeParameters(limits)
	if custom := c.AdvancedConfig["rabbit"]; custom != "" {
		terms += ",\n    " + custom
	}
	advanced := map[string]string{} // The original belongs to the caller.
	maps.Copy(advanced, c.AdvancedConfig)
	advanced["rabbit"] = terms
	c.AdvancedConfig = advanced
}
