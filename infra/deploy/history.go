package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"slices"

	"warren/infra/pulumistate"
)

// SettingChange is a setting that differs from the last successful deployment.
type SettingChange struct {
	// Action is "add", "change" or "remove", and Key is a full key such as "warren:nodes".
	Action string `json:"action"`
	Key    string `json:"key"`
	// From and To are the old and the new value. They are empty unless both are simple values.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
}

// String describes the change in the notation of changed definitions.
func (c SettingChange) String() string {
	text := map[string]string{"add": "+ ", "change": "~ ", "remove": "- "}[c.Action] + c.Key
	switch {
	case c.From != "" && c.To != "":
		return text + ": " + c.From + " => " + c.To
	case c.From != "" || c.To != "":
		return text + ": " + cmp.Or(c.From, c.To)
	default:
		return text
	}
}

// deployedSettings contains the settings of a deployment in Pulumi's history, by their full keys.
type deployedSettings map[string]struct {
	Value  string
	Secret bool
}

// readDeployedSettings returns the settings of the last successful deployment. They only add detail to the
// output, so the result is nil if there has been no such deployment recently, or if it cannot be read.
func (s *Stack) readDeployedSettings(ctx context.Context) deployedSettings {
	output, err := s.pulumi(ctx, s.root, nil, "stack", "history", "--json", "--stack", s.reference)
	if err != nil {
		return nil
	}
	var history []struct { // The newest entry comes first.
		Kind, Result string
		Config       deployedSettings
	}
	if err := json.Unmarshal(output, &history); err != nil {
		return nil
	}
	for _, entry := range history {
		if entry.Kind == "destroy" {
			return nil
		}
		if entry.Kind == "update" && entry.Result == "succeeded" {
			return entry.Config
		}
	}
	return nil
}

// simpleValue matches the values that are shown. Lists, objects, lines of rabbitmq.conf and URLs with a user
// or a query can contain credentials, even if they are not encrypted.
var simpleValue = regexp.MustCompile(`^[\w.:/-]{0,80}$`)

// changesTo compares the settings with those that Pulumi reports for the current run. A secret that both
// have counts as unchanged, because Pulumi hides its values.
func (d deployedSettings) changesTo(current pulumistate.Object) (changes []SettingChange) {
	if d == nil {
		return nil
	}
	keys := slices.AppendSeq(slices.Collect(maps.Keys(d)), maps.Keys(current))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		old, wasSet := d[key]
		_, isSet := current[key]
		change := SettingChange{Action: "change", Key: key}
		switch {
		case !wasSet:
			change.Action = "add"
		case !isSet:
			change.Action = "remove"
		case old.Secret || old.Value == current.Text(key):
			continue
		}
		if simpleValue.MatchString(old.Value) && simpleValue.MatchString(current.Text(key)) {
			change.From, change.To = old.Value, current.Text(key)
		}
		changes = append(changes, change)
	}
	return changes
}
