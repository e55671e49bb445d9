//go:build cluster

package monitoring

import (
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// With the cluster build tag, all tests in this package use the promtool from the Prometheus image.
func init() { promtool = promtoolInImage }

// promtoolInImage returns a function that runs promtool in the default Prometheus image, on the files in
// dir.
func promtoolInImage(t *testing.T) func(dir string, args ...string) (string, error) {
	t.Helper()
	return func(dir string, args ...string) (string, error) {
		command := exec.CommandContext(t.Context(), "docker", append([]string{
			"run", "--rm", "--network", "none", "--volume", dir + ":/rules:ro", "--workdir", "/rules",
			"--entrypoint", "promtool", topology.LocalPrometheusImage,
		}, args...)...)
		output, err := command.CombinedOutput()
		return string(output), err
	}
}

// mutations contains functions that each introduce one kind of mistake into a rule.
var mutations = map[string]func(Rule) Rule{
	"fires too late":        func(r Rule) Rule { r.For = 2*r.For + 10*time.Minute; return r },
	"fires without waiting": func(r Rule) Rule { r.For = 0; return r },
	"inverted comparison": func(r Rule) Rule {
		r.Expr = strings.NewReplacer(" > ", " <= ", " < ", " >= ").Replace(r.Expr)
		return r
	},
	"inverted equality": func(r Rule) Rule {
		r.Expr = strings.NewReplacer(" == 0", " != 0", " == 1", " != 1").Replace(r.Expr)
		return r
	},
}

// A mutant is an alert rule with a deliberate mistake. Every mutant must make at least one scenario fail,
// which shows that the scenarios would catch such a mistake.
//
//cluster:long
func TestEveryMutantIsCaught(t *testing.T) {
	rules := Rules(testStack(t))
	// Run only the scenarios that concern the mutated alert: those in which it fires, or almost fires
	// (nearMisses). The other scenarios would only cost time.
	scenariosByAlert := map[string][]scenario{}
	for _, s := range scenarios {
		alerts := slices.Concat(slices.Collect(maps.Values(s.firing))...)
		for _, r := range rules {
			if slices.Contains(alerts, r.Name) || slices.Contains(s.nearMisses, r.Name) {
				scenariosByAlert[r.Name] = append(scenariosByAlert[r.Name], s)
			}
		}
	}
	for name, mutate := range mutations {
		for i, rule := range rules {
			mutated := slices.Clone(rules)
			mutated[i] = mutate(rule)
			if mutated[i].Expr == rule.Expr && mutated[i].For == rule.For {
				continue // The mutation does not apply to this rule.
			}
			t.Run(rule.Name+": "+name, func(t *testing.T) {
				output, err := runScenarios(t, mutated, scenariosByAlert[rule.Name])
				require.Error(t, err, "no scenario distinguishes the mutant from the original rule")
				assert.Contains(t, output+err.Error(), "got:", "promtool must fail because the alerts differ")
			})
		}
	}
}
