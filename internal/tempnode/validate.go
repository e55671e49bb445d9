package tempnode

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"

	"warren/internal/engine"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// validateScript has the agent boot and check the node, and prints the end of the log if that fails. The log
// goes to a file, because RabbitMQ outlives the agent, and would keep the command's output open.
const validateScript = topology.AgentPath + ` validate >/tmp/warren.log 2>&1 ||
{ tail -n 200 /tmp/warren.log; exit 1; }`

// SettingsError means that a node does not work with the settings of its template.
type SettingsError struct {
	// Log is the end of the node's log. It can quote secret settings, so it is not part of the message.
	Log string
}

func (*SettingsError) Error() string { return "the node does not work with the stack's settings" }

// Validate boots a temporary node from a stack's node template, which is a container that has the image,
// options and files of the stack's nodes, but no peers, network or data. If the node does not work, the error
// is a [SettingsError].
//
// Validate then sends the requests to the node's management API. It returns one answer per request: the
// node's reason for rejecting the request, or "" if the node accepted it.
func Validate(
	ctx context.Context, docker *engine.Client, template string, requests ...rabbitmq.Request,
) (answers []string, err error) {
	original, err := docker.Inspect(ctx, template)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(requests)
	if err != nil {
		return nil, err
	}
	files := []engine.File{{Path: topology.ValidationRequestsPath, Content: string(text)}}
	for _, match := range uploadPattern.FindAllStringSubmatch(original.Config.Labels[topology.LabelInputs], -1) {
		file, err := docker.CopyFrom(ctx, original.ID, match[1])
		if err != nil {
			return nil, fmt.Errorf("reading %s from %s: %w", match[1], template, err)
		}
		files = append(files, file)
	}

	node, err := start(ctx, docker, original.Config, original.HostConfig)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, node.Close()) }()
	if err := docker.CopyTo(ctx, node.ID, files...); err != nil {
		return nil, err
	}
	if err := node.runAgent(ctx); err != nil {
		return nil, err
	}
	text, err = docker.ReadFile(ctx, node.ID, topology.ValidationAnswersPath)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &answers); err != nil {
		return nil, err
	}
	if len(answers) != len(requests) {
		return nil, fmt.Errorf("the node answered %d of %d requests", len(answers), len(requests))
	}
	return answers, nil
}

// uploadPattern matches the entry of a file in [topology.LabelInputs], and captures the file's path.
var uploadPattern = regexp.MustCompile(`(/.*?)=[0-9a-f]{12}(?: |$)`)

// runAgent runs validateScript.
func (n *Node) runAgent(ctx context.Context) error {
	result, err := n.Docker.Exec(ctx, n.ID, "bash", "-c", validateScript)
	if err != nil {
		return err
	}
	if inspected, err := n.Docker.Inspect(ctx, n.ID); err == nil && inspected.State.OOMKilled {
		return errors.New("the node was killed because it reached its memory limit")
	}
	if result.ExitCode != 0 {
		return &SettingsError{Log: result.Output()}
	}
	return nil
}
