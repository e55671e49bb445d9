package live

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"warren/definitions"
	"warren/internal/atomicfile"
	"warren/internal/engine"
	"warren/internal/project"
	"warren/internal/rabbitmq"
	"warren/internal/tempnode"
	"warren/topology"
)

// Validator validates definitions on a temporary node, which has the same image and settings as a stack's
// nodes, but no data and no network. The zero value accepts all definitions.
type Validator struct {
	// Engines are the Docker engines of the stack, and Stack is its name, which may be qualified.
	Engines engine.Group
	Stack   string
	// OnStart is called before the node boots, which takes several seconds. It may be nil.
	OnStart func()
}

// acceptsAll reports whether the validation is turned off.
func (v Validator) acceptsAll() bool {
	return len(v.Engines) == 0 || os.Getenv(topology.SkipValidationVariable) == "1"
}

// Validate declares the items on a temporary node. It also declares the definitions that the items depend on,
// such as their virtual hosts, and looks these up in known. If RabbitMQ rejects any of the items, the error
// is a [topology.Problems] that lists them all.
func (v Validator) Validate(
	ctx context.Context, items []definitions.Item, known ...*definitions.Application,
) error {
	probes := probesFor(items, known)
	if len(probes) == 0 || v.acceptsAll() {
		return nil
	}
	if v.OnStart != nil {
		v.OnStart()
	}
	var requests []rabbitmq.Request
	for _, p := range probes {
		requests = append(requests, p.Request)
	}
	answers, err := v.send(ctx, requests)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if settingsErr, ok := errors.AsType[*tempnode.SettingsError](err); ok {
		// The log can quote secret settings, so it goes into a private file instead of the message.
		logFile := filepath.Join(os.TempDir(), "warren-"+project.ShortName(v.Stack)+"-validation.log")
		if saveErr := atomicfile.Write(logFile, []byte(settingsErr.Log), 0o600); saveErr == nil {
			err = fmt.Errorf("%w. Its log is in %s", err, logFile)
		}
	}
	if err != nil {
		return fmt.Errorf("validating the definitions on a temporary node: %w\nRun `warren up --stack %s` to "+
			"repair the node template, or set %s=1 to skip the validation",
			err, v.Stack, topology.SkipValidationVariable)
	}
	return rejectedItems(probes, answers).Err()
}

// probe is a request that tests whether RabbitMQ accepts a definition.
type probe struct {
	rabbitmq.Request
	// id identifies the definition that the request declares.
	id definitions.ID
	// items are the definitions that this probe validates. It is empty if the probe only declares a dependency.
	items []definitions.Item
}

// probesFor returns the probes that validate the items, in declaration order. There may be thousands of
// queues, so queues that differ only in their names share one probe, and all bindings are redirected to a
// single queue. The requests contain no passwords or password hashes.
func probesFor(items []definitions.Item, known []*definitions.Application) (probes []probe) {
	toSend := map[definitions.ID]definitions.Item{}        // the definitions to send
	represented := map[definitions.ID][]definitions.Item{} // the items that each sent definition represents
	firstQueue := map[string]definitions.ID{}              // the first queue with each set of properties
	// add schedules an item for sending, along with those of its dependencies that are in known and have not
	// been scheduled yet.
	var add func(item definitions.Item)
	add = func(item definitions.Item) {
		toSend[item.ID] = item
		for _, id := range dependencies(item) {
			for _, app := range known {
				if needed, found := app.Find(id); found && toSend[id].Name == "" {
					add(needed)
				}
			}
		}
	}
	for _, item := range items {
		sent := item
		switch {
		case item.Kind == definitions.User: // RabbitMQ accepts any user.
			continue
		case item.Kind == definitions.Binding && item.Text("destination_type") == "queue":
			sent = item.WithDestination("warren-probe")
			add(definitions.NewItem(definitions.Queue, map[string]any{"vhost": item.VHost, "name": "warren-probe"}))
		case item.Kind == definitions.Queue:
			properties := definitions.Canonical([]any{item.VHost, requestBody(item)})
			if first, seen := firstQueue[properties]; seen {
				sent = toSend[first]
			}
			firstQueue[properties] = sent.ID
		}
		add(sent)
		represented[sent.ID] = append(represented[sent.ID], item)
	}
	ordered := definitions.New(maps.Values(toSend)).Items
	// Virtual host limits are sent last. Otherwise a queue limit could make RabbitMQ reject the extra queue
	// "warren-probe", to which the bindings are redirected.
	for _, limitsPass := range []bool{false, true} {
		for _, item := range ordered {
			if (item.Kind == definitions.VHostLimits) != limitsPass {
				continue
			}
			for _, r := range declareRequests(item, &definitions.Application{}, "", "") {
				// Replace each password with a placeholder, and then the placeholder with the dummy password "x".
				text := definitions.Canonical(definitions.WithoutPasswords(r.body, "PASSWORD"))
				request := rabbitmq.Request{
					Method: r.method, Path: r.path, Body: json.RawMessage(strings.ReplaceAll(text, "${PASSWORD}", "x")),
				}
				probes = append(probes, probe{request, item.ID, represented[item.ID]})
			}
		}
	}
	return probes
}

// dependencies returns the definitions that must exist before an item can be declared. The result can
// contain IDs with an empty name, for dependencies that this kind of item does not have.
func dependencies(item definitions.Item) []definitions.ID {
	vhost := item.VHost
	user := item.Text("user")
	switch item.Kind {
	case definitions.VHostLimits:
		vhost = item.Name
	case definitions.UserLimits:
		user = item.Name
	}
	ids := []definitions.ID{{Kind: definitions.VHost, Name: vhost}, {Kind: definitions.User, Name: user}}
	for _, key := range []string{"source", "destination"} {
		ids = append(ids, definitions.ID{Kind: definitions.Exchange, VHost: item.VHost, Name: item.Text(key)})
	}
	// RabbitMQ checks that a shovel has access to the local virtual hosts in its URIs.
	value := definitions.Canonical(item.Properties["value"])
	for _, match := range localVHostURIPattern.FindAllStringSubmatch(value, -1) {
		name, _ := url.PathUnescape(match[1]) // The name is empty if it is invalid.
		ids = append(ids, definitions.ID{Kind: definitions.VHost, Name: name})
	}
	return ids
}

// localVHostURIPattern matches a JSON-encoded AMQP URI without a host, and captures its virtual host.
var localVHostURIPattern = regexp.MustCompile(`"amqp://(?:[^"/]*@)?/([^"?]+)`)

// rejectedItems returns a problem for each item whose probe was rejected, unless one of the item's
// dependencies was rejected too. answers[i] is the reason why probes[i] was rejected, or "" if it was
// accepted.
func rejectedItems(probes []probe, answers []string) (problems topology.Problems) {
	rejected := map[definitions.ID]bool{}
	for i, p := range probes {
		if answers[i] == "" || rejected[p.id] {
			continue
		}
		rejected[p.id] = true
		for _, item := range p.items {
			if slices.ContainsFunc(dependencies(item), func(id definitions.ID) bool { return rejected[id] }) {
				continue
			}
			reason := answers[i]
			// Several queues can share a probe, so put this item's name into RabbitMQ's message.
			if item.Kind == definitions.Queue {
				reason = strings.ReplaceAll(reason, "'"+p.id.Name+"'", "'"+item.Name+"'")
			}
			problems = append(problems, rejection(item, reason))
		}
	}
	return problems.Sorted()
}

// rejection returns the problem of an item that RabbitMQ has rejected for a reason.
func rejection(item definitions.Item, reason string) topology.Problem {
	reason = strings.Join(strings.Fields(reason), " ")
	if plugin := item.MissingPlugin(definitions.Target{}); plugin != "" {
		reason += " (it needs " + plugin + " in warren:plugins)"
	}
	return item.Problem("is rejected by RabbitMQ", reason)
}

// send sends the requests to a temporary node on the first engine that has the stack's node template, and
// returns the answers of [tempnode.Validate].
func (v Validator) send(ctx context.Context, requests []rabbitmq.Request) (answers []string, err error) {
	template := (&topology.Cluster{Stack: project.ShortName(v.Stack)}).TemplateName()
	for _, docker := range v.Engines {
		inspectCtx, cancel := context.WithTimeout(ctx, connectTimeout)
		_, err = docker.Inspect(inspectCtx, template)
		cancel()
		if err == nil {
			return tempnode.Validate(ctx, docker, template, requests...)
		}
	}
	return nil, err
}
