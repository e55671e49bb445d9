package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"warren/infra/pulumistate"
	"warren/internal/project"
)

// Preview shows Pulumi's account of what Up would change, or why it would be refused. Its only side effect is
// to create the stack, without resources, if it does not exist.
func (s *Stack) Preview(ctx context.Context) error {
	if err := s.preparePreview(ctx); err != nil {
		return err
	}
	return s.runOperation(ctx, "preview")
}

func (s *Stack) preparePreview(ctx context.Context) error {
	if err := s.PrepareFiles(); err != nil {
		return err
	}
	_, err := s.ExportState(ctx)
	if errors.Is(err, ErrNoStack) {
		err = s.create(ctx)
	}
	return err
}

// Summarize is like [Stack.Preview], but returns the changes instead of showing Pulumi's output.
func (s *Stack) Summarize(ctx context.Context) (Summary, error) {
	var reading sync.WaitGroup
	reading.Go(func() { s.deployed = s.readDeployedSettings(ctx) })
	err := s.preparePreview(ctx)
	reading.Wait()
	if err != nil {
		return Summary{}, err
	}
	return s.summarize(ctx)
}

// summarize previews the deployment of a stack that exists.
func (s *Stack) summarize(ctx context.Context) (Summary, error) {
	if err := s.removeChangesFile(); err != nil {
		return Summary{}, err
	}
	s.progress.Printf("Comparing stack %s with its files.", s.name)
	p, err := s.runPreview(ctx)
	if err != nil {
		fmt.Fprint(s.opts.Stderr, Summary{Warnings: p.messages("warning")}.sections())
		return Summary{}, err
	}
	definitions, err := s.readChangesFile()
	if err != nil {
		return Summary{}, err
	}
	return p.summary(s.name, s.deployed, definitions), nil
}

// showSummary previews the deployment, and prints the changes.
func (s *Stack) showSummary(ctx context.Context) (Summary, error) {
	summary, err := s.summarize(ctx)
	if err != nil {
		return summary, err
	}
	_, err = fmt.Fprint(s.opts.Stdout, summary.sections())
	return summary, err
}

// streamEvents makes `pulumi preview --json` print events as `pulumi up --json` does, instead of one document
// at the end.
const streamEvents = "PULUMI_ENABLE_STREAMING_JSON_PREVIEW=true"

// previewResult is what the events of a preview have said.
type previewResult struct {
	config, changeCounts pulumistate.Object
	// steps has one step for each resource, even if Pulumi takes three to replace it.
	steps, diagnostics []pulumistate.Object
}

// runPreview previews the deployment, and only prints its progress, such as that of pulling an image. It
// fails if the stack cannot be deployed.
func (s *Stack) runPreview(ctx context.Context) (previewResult, error) {
	var p previewResult
	d := &display{stack: s}
	events := &lineWriter{handle: func(line string) {
		var event pulumistate.Object
		if err := json.Unmarshal([]byte(line), &event); err != nil {
			d.printLine(s.opts.Stderr, line)
		} else if status, isStatus := statusOf(event); isStatus {
			d.showStatus(status)
		} else {
			p.record(event)
		}
	}}
	args := append([]string{"preview", "--json", "--color", "never"}, s.operationFlags()...)
	command := s.quietCommand(ctx, s.root, args)
	command.Env = append(command.Env, streamEvents)
	command.Stdout = events
	err := s.runQuietCommand(ctx, args[0], command)
	events.flush()
	if err == nil && p.changeCounts == nil {
		return p, errors.New("`pulumi preview` ended without a summary: run `warren preview -- --diff` to see why")
	}
	if err == nil || ctx.Err() != nil || errors.Is(err, project.ErrPassphrase) {
		return p, err
	}
	// A program that does not compile, or that panics, only writes to its standard output and error.
	reason := failureReason(p.messages("info", "info#err", "error"))
	return p, s.refusal(cmp.Or(project.Redact(reason, s.backend), err.Error()))
}

func (p *previewResult) record(event pulumistate.Object) {
	switch step := event.Object("resourcePreEvent").Object("metadata"); {
	case step["logical"] == true:
		p.steps = append(p.steps, step)
	case event["preludeEvent"] != nil:
		p.config = event.Object("preludeEvent").Object("config")
	case event["diagnosticEvent"] != nil && event.Object("diagnosticEvent").Text("severity") != "debug":
		p.diagnostics = append(p.diagnostics, event.Object("diagnosticEvent"))
	case event["summaryEvent"] != nil:
		p.changeCounts = event.Object("summaryEvent").Object("resourceChanges")
	}
}

// programOutput returns the messages of the Pulumi program, with its list of changed definitions.
func (p *previewResult) programOutput() (text string) {
	for _, d := range p.diagnostics {
		if message := diagnosticText(d.Text("message")); message != "" {
			text += message + "\n"
		}
	}
	return text
}

// messages returns the texts of the distinct diagnostics with the given severities.
func (p *previewResult) messages(severities ...string) (messages []string) {
	for _, d := range p.diagnostics {
		text, severity := diagnosticText(d.Text("message")), d.Text("severity")
		if text == "" || !slices.Contains(severities, severity) || isListOfDefinitions(d) {
			continue
		}
		if severity == "error" {
			text = withResource(d, text)
		}
		if !slices.Contains(messages, text) {
			messages = append(messages, text)
		}
	}
	return messages
}

func (p *previewResult) summary(stack string, deployed deployedSettings, definitions []string) Summary {
	// The lists are not nil, so that they are encoded as [] if they are empty.
	summary := Summary{
		Stack: stack, HasChanges: hasChanges(p.changeCounts),
		Settings:    append([]SettingChange{}, deployed.changesTo(p.config)...),
		Resources:   []ResourceChange{},
		Definitions: append([]string{}, definitions...),
		Warnings:    append([]string{}, p.messages("warning")...),
	}
	for _, step := range p.steps {
		change, isChange := resourceChangeOf(step.Text("op"), step.Object("old"), step.Object("new"))
		if isChange && !change.isBookkeeping() {
			summary.Resources = append(summary.Resources, change)
			summary.DisconnectsClients = summary.DisconnectsClients || change.DisconnectsClients
		}
	}
	return summary
}
