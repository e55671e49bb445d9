package live

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"warren/definitions"
	"warren/internal/engine"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

// Trial represents a stack's trial node. The trial node has the same image and settings as the other nodes,
// but no data and no network, and it runs only while it validates something. The zero value accepts all
// definitions.
type Trial struct {
	// Engines are the Docker engines that may host the trial node, and Stack is the name of its stack.
	Engines engine.Group
	Stack   string
	// OnStart is called before the node boots, which takes several seconds. It may be nil.
	OnStart func()
}

// Validate declares the items on the trial node. It also declares the definitions that the items depend on,
// such as their virtual hosts, and looks these up in known. If RabbitMQ rejects any of the items, the error
// is a [topology.Problems] that lists them all.
func (t Trial) Validate(
	ctx context.Context, items []definitions.Item, known ...*definitions.Application,
) error {
	probes := probesFor(items, known)
	if len(probes) == 0 || len(t.Engines) == 0 || os.Getenv(topology.SkipTrialVariable) == "1" {
		return nil
	}
	if t.OnStart != nil {
		t.OnStart()
	}
	var requests []rabbitmq.Request
	for _, p := range probes {
		requests = append(requests, p.Request)
	}
	answers, err := t.send(ctx, requests)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		return fmt.Errorf("validating the definitions on the trial node: %w\nRun `warren up --stack %s` to "+
			"repair the trial node, or set %s=1 to continue without it", err, t.Stack, topology.SkipTrialVariable)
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
			sent = item.WithDestination("warren-trial")
			add(definitions.NewItem(definitions.Queue, map[string]any{"vhost": item.VHost, "name": "warren-trial"}))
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
	// "warren-trial", to which the bindings are redirected.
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
			reason := strings.Join(strings.Fields(answers[i]), " ")
			// Several queues can share a probe, so put this item's name into RabbitMQ's message.
			if item.Kind == definitions.Queue {
				reason = strings.ReplaceAll(reason, "'"+p.id.Name+"'", "'"+item.Name+"'")
			}
			if plugin := item.MissingPlugin(definitions.Target{}); plugin != "" {
				reason += " (it needs " + plugin + " in warren:plugins)"
			}
			problems = append(problems, item.Problem("is rejected by RabbitMQ", reason))
		}
	}
	return problems.Sorted()
}

// send boots the trial node and sends it the requests. It returns one answer per request: the node's reason
// for rejecting the request, or "" if the node accepted it. The node exits by itself, even if this process
// stops waiting for it.
func (t Trial) send(ctx context.Context, requests []rabbitmq.Request) (answers []string, err error) {
	name := (&topology.Cluster{Stack: t.Stack}).TrialContainerName()
	// Find the engine that has the trial node's container.
	i := slices.IndexFunc(t.Engines, func(docker *engine.Client) bool {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		_, err = docker.Inspect(ctx, name)
		return err == nil
	})
	if i < 0 {
		return nil, err
	}
	docker := t.Engines[i]

	// Another command may still be using the node.
	if _, err := waitForExit(ctx, docker, name); err != nil {
		return nil, err
	}
	file := engine.File{Path: topology.TrialRequestsPath, Content: definitions.Canonical(requests)}
	if err := docker.CopyTo(ctx, name, file); err != nil {
		return nil, err
	}
	if err := docker.Start(ctx, name); err != nil {
		return nil, err
	}
	exitCode, err := waitForExit(ctx, docker, name)
	if err != nil {
		return nil, err
	}
	if exitCode != 0 {
		return nil, fmt.Errorf("the node failed: see `docker logs %s`", name)
	}

	// Read the requests back to verify that the answers belong to them.
	storedRequests, err := docker.ReadFile(ctx, name, topology.TrialRequestsPath)
	if err != nil {
		return nil, err
	}
	text, err := docker.ReadFile(ctx, name, topology.TrialAnswersPath)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(text, &answers)
	if err != nil || string(storedRequests) != file.Content || len(answers) != len(requests) {
		return nil, errors.New("another command was using the node at the same time")
	}
	return answers, nil
}

// waitForExit waits until a container is not running, and returns its exit code.
func waitForExit(ctx context.Context, docker *engine.Client, name string) (exitCode int, err error) {
	err = wait.Until(ctx, 100*time.Millisecond, name+" to exit", func(ctx context.Context) error {
		container, err := docker.Inspect(ctx, name)
		if err != nil {
			return wait.Abort(err)
		}
		if container.State.Running {
			return errors.New("the container is still running")
		}
		exitCode = container.State.ExitCode
		return nil
	})
	return exitCode, err
}
