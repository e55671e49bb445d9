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

// Trial is a stack's throw-away node. It has the image and the settings of the others, but neither data nor a
// network, and runs only while it is asked something. The zero value accepts everything.
type Trial struct {
	// Engines are where to look for it, and Stack is the name of its stack.
	Engines engine.Group
	Stack   string
	// Begins is called before it boots, which takes seconds. It may be nil.
	Begins func()
}

// Judge declares some items on the node, together with what they need of known. The error is
// [topology.Problems], with all that RabbitMQ has refused of them.
func (t Trial) Judge(ctx context.Context, items []definitions.Item, known ...*definitions.Application) error {
	probes := probesFor(items, known)
	if len(probes) == 0 || len(t.Engines) == 0 || os.Getenv(topology.SkipTrialVariable) == "1" {
		return nil
	}
	if t.Begins != nil {
		t.Begins()
	}
	var requests []rabbitmq.Request
	for _, p := range probes {
		requests = append(requests, p.Request)
	}
	answers, err := t.ask(ctx, requests)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		return fmt.Errorf("try the definitions on a throw-away node: %w\nRun `warren up --stack %s` to repair "+
			"that node, or set %s=1 to go on without it", err, t.Stack, topology.SkipTrialVariable)
	}
	return complaints(probes, answers).Err()
}

// probe is a request that tells whether RabbitMQ takes some items. It is for none if others only need it.
type probe struct {
	rabbitmq.Request
	// of is the thing that it declares.
	of    definitions.ID
	items []definitions.Item
}

// probesFor returns the requests that try some items, in their order. Queues that differ only in their names
// are tried once, and all bindings lead to one queue, because there may be thousands. No request has a
// password or a hash.
func probesFor(items []definitions.Item, known []*definitions.Application) (probes []probe) {
	tried, stands, alike := map[definitions.ID]definitions.Item{}, map[definitions.ID][]definitions.Item{},
		map[string]definitions.ID{}
	var add func(item definitions.Item)
	add = func(item definitions.Item) {
		tried[item.ID] = item
		for _, id := range needs(item) {
			for _, app := range known {
				if needed, found := app.Find(id); found && tried[id].Name == "" {
					add(needed)
				}
			}
		}
	}
	for _, item := range items {
		sent := item
		switch {
		case item.Kind == definitions.User: // RabbitMQ takes any
			continue
		case item.Kind == definitions.Binding && item.Text("destination_type") == "queue":
			sent = item.LeadingTo("warren-trial")
			add(definitions.NewItem(definitions.Queue, map[string]any{"vhost": item.VHost, "name": "warren-trial"}))
		case item.Kind == definitions.Queue:
			form := definitions.Canonical([]any{item.VHost, body(item)})
			if first, seen := alike[form]; seen {
				sent = tried[first]
			}
			alike[form] = sent.ID
		}
		add(sent)
		stands[sent.ID] = append(stands[sent.ID], item)
	}
	ordered := definitions.New(maps.Values(tried)).Items
	for _, limits := range []bool{false, true} { // they come last: the trial has queues of its own
		for _, item := range ordered {
			if (item.Kind == definitions.VHostLimits) != limits {
				continue
			}
			for _, r := range put(item, &definitions.Application{}, "", "") {
				text := definitions.Canonical(definitions.WithoutPasswords(r.body, "PASSWORD"))
				request := rabbitmq.Request{
					Method: r.method, Path: r.path, Body: json.RawMessage(strings.ReplaceAll(text, "${PASSWORD}", "x")),
				}
				probes = append(probes, probe{request, item.ID, stands[item.ID]})
			}
		}
	}
	return probes
}

// needs returns what has to be there before an item.
func needs(item definitions.Item) []definitions.ID {
	vhost, user := item.VHost, item.Text("user")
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
	// RabbitMQ checks that a shovel may use the virtual hosts of its own cluster.
	value := definitions.Canonical(item.Properties["value"])
	for _, match := range localAddress.FindAllStringSubmatch(value, -1) {
		name, _ := url.PathUnescape(match[1]) // else it is empty
		ids = append(ids, definitions.ID{Kind: definitions.VHost, Name: name})
	}
	return ids
}

var localAddress = regexp.MustCompile(`"amqp://(?:[^"/]*@)?/([^"?]+)`)

// complaints returns a problem for each item whose probe was refused, unless what it needs was refused too.
func complaints(probes []probe, answers []string) (problems topology.Problems) {
	refused := map[definitions.ID]bool{}
	for i, p := range probes {
		if answers[i] == "" || refused[p.of] {
			continue
		}
		refused[p.of] = true
		for _, item := range p.items {
			if slices.ContainsFunc(needs(item), func(id definitions.ID) bool { return refused[id] }) {
				continue
			}
			reason := strings.Join(strings.Fields(answers[i]), " ")
			if item.Kind == definitions.Queue {
				reason = strings.ReplaceAll(reason, "'"+p.of.Name+"'", "'"+item.Name+"'")
			}
			if plugin := item.MissingPlugin(definitions.Target{}); plugin != "" {
				reason += " (it needs " + plugin + " in warren:plugins)"
			}
			problems = append(problems, item.Problem("is refused by RabbitMQ", reason))
		}
	}
	return problems.Sorted()
}

// ask boots the node, and returns its reason for refusing each request; empty for those that it took. The
// node ends by itself, also if this process does not wait for it.
func (t Trial) ask(ctx context.Context, requests []rabbitmq.Request) (answers []string, err error) {
	name := (&topology.Cluster{Stack: t.Stack}).TrialContainerName()
	i := slices.IndexFunc(t.Engines, func(docker *engine.Client) bool {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		_, err = docker.Inspect(ctx, name)
		return err == nil
	})
	if i < 0 {
		return nil, err
	}
	docker, status := t.Engines[i], 0
	ended := func() error {
		return wait.Until(ctx, 100*time.Millisecond, name+" to end", func(ctx context.Context) error {
			c, err := docker.Inspect(ctx, name)
			if err != nil {
				return wait.Abort(err)
			}
			if status = c.State.ExitCode; c.State.Running {
				return errors.New("it still runs")
			}
			return nil
		})
	}
	file := engine.File{Path: topology.TrialRequestsPath, Content: definitions.Canonical(requests)}
	for _, step := range []func() error{
		ended, func() error { return docker.CopyTo(ctx, name, file) },
		func() error { return docker.Start(ctx, name) }, ended,
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if status != 0 {
		return nil, fmt.Errorf("it has failed: `docker logs %s` says why", name)
	}
	asked, err := docker.ReadFile(ctx, name, topology.TrialRequestsPath)
	text, unread := docker.ReadFile(ctx, name, topology.TrialAnswersPath)
	if err := errors.Join(err, unread); err != nil {
		return nil, err
	}
	if json.Unmarshal(text, &answers) != nil || string(asked) != file.Content || len(answers) != len(requests) {
		return nil, errors.New("another command was using it")
	}
	return answers, nil
}
