package stackconfig

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

var update = flag.Bool("update", false, "write the settings into Pulumi.yaml and docs/configuration.md")

func TestEveryFieldOfConfigIsASetting(t *testing.T) {
	var c topology.Config
	all := allSettings(&c)
	for _, target := range []any{&c, &c.Ports, &c.Monitoring} {
		for field, value := range reflect.ValueOf(target).Elem().Fields() {
			storesField := func(s setting) bool { return s.field.IsValid() && s.field.Addr().Equal(value.Addr()) }
			assert.True(t, slices.ContainsFunc(all, storesField) || field.Tag.Get("json") == "-", field.Name)
		}
	}
}

func TestSettingsAreDocumented(t *testing.T) {
	var b strings.Builder
	for _, section := range settings(new(topology.Config)) {
		fmt.Fprintf(&b, "\n| %s | default | |\n|---|---|---|\n", section.title)
		for _, s := range section.settings {
			defaultText := s.defaultText
			if defaultText == "" {
				defaultText = fmt.Sprintf("`%v`", defaultAsWritten(s))
			}
			if slices.Contains([]string{"``", "`[]`", "`map[]`"}, defaultText) {
				defaultText = "none"
			}
			fmt.Fprintf(&b, "| `%s` | %s | %s |\n", s.key, defaultText, s.description)
		}
	}
	checkGenerated(t, "../../docs/configuration.md",
		"<!-- Generated: go test ./topology/stackconfig -update -->\n",
		b.String(), "\n<!-- End of what is generated. -->")
}

func TestSettingsAreDeclaredToPulumi(t *testing.T) {
	var b strings.Builder
	for _, s := range allSettings(new(topology.Config)) {
		// Skip nested settings and secrets. Also skip integer settings whose default is 0, because Pulumi
		// requires a default for every declared setting, and Warren rejects an explicit 0.
		if s.key != rootKey(s.key) || !s.field.IsValid() || s.defaultValue.CanInt() && s.defaultValue.IsZero() {
			continue
		}
		fmt.Fprintf(&b, "  %s:\n", s.key)
		if kind := pulumiType(s.field.Type()); kind != "" {
			fmt.Fprintf(&b, "    type: %s\n", kind)
			if kind == "array" {
				fmt.Fprintf(&b, "    items: {type: %s}\n", pulumiType(s.field.Type().Elem()))
			}
		}
		description := markupPattern.ReplaceAllString(s.description, "$1")
		if len(description) > 90 || strings.Contains(description, ": ") {
			// Write the description as a folded YAML block, because it is long, or because ": " is not allowed in a
			// plain YAML string.
			description = ">-" + wrappedLine.ReplaceAllString(description, "\n      $1")
		}
		fmt.Fprintf(&b, "    description: %s\n", description)
		if s.key != "ports" {
			value, err := json.Marshal(defaultAsWritten(s))
			require.NoError(t, err)
			fmt.Fprintf(&b, "    default: %s\n", value)
			continue
		}
		b.WriteString("    default:\n")
		for _, port := range allSettings(new(topology.Config)) {
			if name, found := strings.CutPrefix(port.key, "ports."); found && !port.defaultValue.IsZero() {
				fmt.Fprintf(&b, "      %s: %v\n", name, port.defaultValue)
			}
		}
	}
	checkGenerated(t, "../../Pulumi.yaml", "\nconfig:\n", b.String(), "# End of what is generated.")
}

// wrappedLine matches as many words as fit on one line of Pulumi.yaml.
var wrappedLine = regexp.MustCompile(`(.{1,100})(?: |$)`)

// defaultAsWritten returns the default of a setting as an operator would write it.
func defaultAsWritten(s setting) any {
	switch value := s.defaultValue.Interface().(type) {
	case topology.NodesConfig:
		return value.Count
	case topology.MonitoringConfig:
		return value.Enabled
	case *bool:
		return *value
	}
	empty := map[reflect.Kind]any{reflect.Map: map[string]any{}, reflect.Slice: []any{}}
	if value, found := empty[s.defaultValue.Kind()]; found && s.defaultValue.IsNil() {
		return value
	}
	return s.defaultValue.Interface()
}

// pulumiType returns Pulumi's name for a type. It returns an empty string for the types that Pulumi cannot
// declare: floats, and settings that accept values of several types. The only pointer type among the
// settings is *bool.
func pulumiType(t reflect.Type) string {
	switch reflect.Zero(t).Interface().(type) {
	case float64, topology.NodesConfig, topology.MonitoringConfig, topology.FilesConfig:
		return ""
	}
	return cmp.Or(map[reflect.Kind]string{
		reflect.String: "string", reflect.Int: "integer", reflect.Bool: "boolean", reflect.Pointer: "boolean",
		reflect.Slice: "array",
	}[t.Kind()], "object")
}

// checkGenerated compares the part of a file between two markers with want. With -update, it rewrites that
// part instead.
func checkGenerated(t *testing.T, path, begin, want, end string) {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	head, rest, hasBegin := strings.Cut(string(text), begin)
	got, tail, hasEnd := strings.Cut(rest, end)
	require.True(t, hasBegin && hasEnd, "%s is missing %q or %q", path, begin, end)
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(head+begin+want+end+tail), 0o644))
		return
	}
	assert.Equal(t, want, got, "%s is out of date: run go test ./topology/stackconfig -update", path)
}
