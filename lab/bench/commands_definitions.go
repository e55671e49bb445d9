package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/topology"
)

const (
	// The definitions consist of teams, each of which has the same items under its own names.
	itemsPerTeam     = 100
	exchangesPerTeam = 8
	queuesPerTeam    = 24
	quorumPerTeam    = 16
	bindingsPerTeam  = 64
	teamPrefix       = "team-"
	// The first team has the policy and the permission that are changed.
	firstTeam     = teamPrefix + "0"
	changedPolicy = firstTeam + ".events"
)

// teamDefinitions describes a definitions file that both Warren and RabbitMQ can read.
type teamDefinitions struct {
	teams int
	// policyVersion and permissionVersion count the changes of the first team's policy and permission.
	policyVersion, permissionVersion int
}

type object = map[string]any

// eventsPolicy returns the policy of a team's classic queues.
func eventsPolicy(team string, version int) object {
	return object{
		"vhost": "/", "name": team + ".events", "pattern": "^" + team + `\.events\.`, "apply-to": "queues",
		"priority": 1, "definition": object{"max-length": 10_000 + version},
	}
}

// teamPermission returns the permission of a team's user.
func teamPermission(team string, version int) object {
	own := "^" + team + `\.`
	return object{
		"vhost": "/", "user": team, "configure": own, "write": own,
		"read": fmt.Sprintf("%s|^feed-%d$", own, version),
	}
}

// sections returns the items by the key of their section.
func (d teamDefinitions) sections() map[string][]object {
	all := map[string][]object{"queues": {}} // Warren refuses a file without sections.
	add := func(section string, item object) { all[section] = append(all[section], item) }
	for t := range d.teams {
		team := fmt.Sprint(teamPrefix, t)
		versions := teamDefinitions{}
		if team == firstTeam {
			versions = d
		}
		add("users", object{"name": team, "tags": []string{}, "password_hash": teamPasswordHash})
		add("permissions", teamPermission(team, versions.permissionVersion))
		add("policies", eventsPolicy(team, versions.policyVersion))
		add("policies", object{
			"vhost": "/", "name": team + ".work", "pattern": "^" + team + `\.work\.`, "apply-to": "queues",
			"priority": 1, "definition": object{"dead-letter-exchange": team + ".dead", "delivery-limit": 5},
		})
		addRoutes(team, add)
	}
	return all
}

var teamPasswordHash = definitions.HashPassword("only for benchmarks")

// addRoutes adds the exchanges, queues and bindings of a team. The first of each are for dead letters.
func addRoutes(team string, add func(section string, item object)) {
	durable := func(name string, arguments object) object {
		return object{"vhost": "/", "name": name, "durable": true, "auto_delete": false, "arguments": arguments}
	}
	exchanges, queues := make([]string, exchangesPerTeam), make([]string, queuesPerTeam)
	for i := range exchanges {
		name, exchangeType := fmt.Sprintf("%s.topic.%d", team, i), "topic"
		if i == 0 {
			name, exchangeType = team+".dead", "fanout"
		}
		exchange := durable(name, object{})
		exchange["type"] = exchangeType
		add("exchanges", exchange)
		exchanges[i] = name
	}
	for i := range queues {
		name, queueType := fmt.Sprintf("%s.work.%d", team, i), topology.QuorumQueue
		if i == 0 {
			name = team + ".dead"
		} else if i >= quorumPerTeam {
			name, queueType = fmt.Sprintf("%s.events.%d", team, i), topology.ClassicQueue
		}
		add("queues", durable(name, object{topology.QueueTypeArgument: queueType}))
		queues[i] = name
	}
	for i := range bindingsPerTeam {
		source, destination := exchanges[0], queues[0]
		if i > 0 {
			source, destination = exchanges[1+i%(exchangesPerTeam-1)], queues[1+i%(queuesPerTeam-1)]
		}
		add("bindings", object{
			"vhost": "/", "source": source, "destination": destination, "destination_type": "queue",
			"routing_key": fmt.Sprintf("%s.subject-%d.*", team, i), "arguments": object{},
		})
	}
}

func (w *workbench) writeDefinitions() error {
	text, err := json.MarshalIndent(w.app.sections(), "", " ") // JSON is valid YAML.
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(w.dir, definitionsFile), text, 0o644)
}

// checkItems returns an error unless the cluster has as many of the teams' items as the file.
func (w *workbench) checkItems(ctx context.Context) error {
	var export map[string]json.RawMessage
	if err := w.cluster.Get(ctx, w.cluster.Nodes()[0], "definitions", &export); err != nil {
		return err
	}
	for section, wanted := range w.app.sections() {
		var items []json.RawMessage
		if err := json.Unmarshal(export[section], &items); err != nil {
			return err
		}
		items = slices.DeleteFunc(items, func(item json.RawMessage) bool {
			return !strings.Contains(string(item), `"`+teamPrefix)
		})
		if len(items) != len(wanted) {
			return fmt.Errorf("the cluster has %d %s instead of %d", len(items), section, len(wanted))
		}
	}
	return nil
}

// declareItems declares all items in an empty cluster.
func (w *workbench) declareItems(ctx context.Context) (execution, error) {
	w.app.teams = w.size.items / itemsPerTeam
	if err := w.writeDefinitions(); err != nil {
		return execution{}, err
	}
	declared, err := w.warren(ctx, "declare")
	if err != nil {
		return declared, err
	}
	// The next deployment would otherwise have the stack's outputs to update.
	return declared, errors.Join(w.checkItems(ctx), waitRecovered(ctx, w.cluster), w.run(ctx, "up"))
}

// importItems is the plain alternative to declareItems.
func (w *workbench) importItems(ctx context.Context) (time.Duration, error) {
	const path = "/tmp/definitions.json"
	container := w.cluster.Nodes()[0].Container
	took, err := timed(
		w.dockerStep(ctx, "cp", definitionsFile, container+":"+path),
		w.dockerStep(ctx, "exec", container, "rabbitmqctl", "import_definitions", path))
	if err != nil {
		return 0, err
	}
	return took, w.checkItems(ctx)
}

// hasFields returns a check that a resource of the management API has the given fields.
func (w *workbench) hasFields(ctx context.Context, path string, fields object) func() error {
	return func() error {
		var found object
		if err := w.cluster.Get(ctx, w.cluster.Nodes()[0], path, &found); err != nil {
			return err
		}
		for key, value := range fields {
			if definitions.Canonical(found[key]) != definitions.Canonical(value) {
				return fmt.Errorf("%s has the %s %v instead of %v", path, key, found[key], value)
			}
		}
		return nil
	}
}

func (w *workbench) hasPolicy(ctx context.Context, version int) func() error {
	return w.hasFields(ctx, "policies/%2F/"+changedPolicy, eventsPolicy(firstTeam, version))
}

func (w *workbench) hasPermission(ctx context.Context, version int) func() error {
	return w.hasFields(ctx, "permissions/%2F/"+firstTeam, teamPermission(firstTeam, version))
}

// changePolicy changes the policy in the file, and returns the side that applies the file with a command.
func (w *workbench) changePolicy(ctx context.Context, command string) (side, error) {
	w.app.policyVersion++
	return thenCheck(w.hasPolicy(ctx, w.app.policyVersion), w.warrenSide(ctx, command)), w.writeDefinitions()
}

// changePermission is like changePolicy, for the permission.
func (w *workbench) changePermission(ctx context.Context, command string) (side, error) {
	w.app.permissionVersion++
	check := w.hasPermission(ctx, w.app.permissionVersion)
	return thenCheck(check, w.warrenSide(ctx, command)), w.writeDefinitions()
}

func (w *workbench) declarePolicy(ctx context.Context) (timing, error) {
	warren, err := w.changePolicy(ctx, "declare")
	if err != nil {
		return timing{}, err
	}
	w.app.policyVersion++
	policy := eventsPolicy(firstTeam, w.app.policyVersion)
	t, err := compare(warren, thenCheck(w.hasPolicy(ctx, w.app.policyVersion),
		w.nodeSide(ctx, "rabbitmqctl", "set_policy", "--apply-to", "queues", "--priority", "1", changedPolicy,
			fmt.Sprint(policy["pattern"]), definitions.Canonical(policy["definition"]))))
	return t, errors.Join(err, w.writeDefinitions())
}

func (w *workbench) declarePermission(ctx context.Context) (timing, error) {
	warren, err := w.changePermission(ctx, "declare")
	if err != nil {
		return timing{}, err
	}
	w.app.permissionVersion++
	permission := teamPermission(firstTeam, w.app.permissionVersion)
	t, err := compare(warren, thenCheck(w.hasPermission(ctx, w.app.permissionVersion),
		w.nodeSide(ctx, "rabbitmqctl", "set_permissions", firstTeam, fmt.Sprint(permission["configure"]),
			fmt.Sprint(permission["write"]), fmt.Sprint(permission["read"]))))
	return t, errors.Join(err, w.writeDefinitions())
}

func (w *workbench) deployPolicy(ctx context.Context) (timing, error) {
	warren, err := w.changePolicy(ctx, "up")
	if err != nil {
		return timing{}, err
	}
	return compare(warren, w.warrenSide(ctx, "up"))
}

func (w *workbench) deployPermission(ctx context.Context) (timing, error) {
	warren, err := w.changePermission(ctx, "up")
	if err != nil {
		return timing{}, err
	}
	return compare(warren, w.warrenSide(ctx, "up"))
}

// listingBindings returns a side whose output must contain all bindings.
func (w *workbench) listingBindings(run side) side {
	return expecting(".subject-", w.app.teams*bindingsPerTeam, run)
}

// plainExport returns the side that exports the definitions with rabbitmqctl.
func (w *workbench) plainExport(ctx context.Context) side {
	return w.listingBindings(w.nodeSide(ctx, "rabbitmqctl", "export_definitions", "-"))
}

func (w *workbench) checkDrift(ctx context.Context) (timing, error) {
	return compare(expecting("up to date", 1, w.warrenSide(ctx, "declare", "--check")), w.plainExport(ctx))
}

func (w *workbench) exportDefinitions(ctx context.Context) (timing, error) {
	return compare(w.listingBindings(w.warrenSide(ctx, "export", "definitions")), w.plainExport(ctx))
}

// importDefinitions lets the stack stand in for the other cluster. Its file is emptied meanwhile, because the
// command would skip the items in that file.
func (w *workbench) importDefinitions(ctx context.Context) (timing, error) {
	if err := os.WriteFile(filepath.Join(w.dir, definitionsFile), []byte("queues: []"), 0o644); err != nil {
		return timing{}, err
	}
	outputs := w.cluster.Outputs()
	withPassword := w.installation
	withPassword.env = []string{"WARREN_FROM_PASSWORD=" + outputs.Password}
	from := strings.Replace(outputs.ManagementURL, "://", "://"+outputs.Username+"@", 1)
	path := filepath.Join(w.dir, "imported.yaml")
	warren := func() (execution, error) {
		e, err := withPassword.execute(ctx, w.binary, "import", "--from", from, "--to", path)
		if err != nil {
			return e, err
		}
		text, err := os.ReadFile(path)
		e.stdout = string(text)
		return e, errors.Join(err, os.Remove(path))
	}
	t, err := compare(w.listingBindings(warren), w.plainExport(ctx))
	return t, errors.Join(err, w.writeDefinitions())
}
