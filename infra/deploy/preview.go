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
	p, err := s.previewSilently(ctx)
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

// previewResult is the output of `pulumi preview --json`.
type previewResult pulumistate.Object

// previewSilently previews the deployment without printing anything. It fails if the stack cannot be
// deployed.
func (s *Stack) previewSilently(ctx context.Context) (p previewResult, err error) {
	args := append([]string{"preview", "--json", "--color", "never"}, s.operationFlags()...)
	output, err := s.pulumi(ctx, s.root, nil, args...)
	parseErr := json.Unmarshal(output, &p) // A failed preview also prints JSON, with the diagnostics.
	if err == nil {
		return p, parseErr
	}
	if ctx.Err() != nil || errors.Is(err, project.ErrPassphrase) {
		return p, err
	}
	// A program that does not compile, or that panics, only writes to its standard output and error.
	reason := failureReason(p.messages("info", "info#err", "error"))
	return p, s.refusal(cmp.Or(project.Redact(reason, s.backend), err.Error()))
}

// diagnostics returns the messages of the Pulumi program, including its list of changed definitions.
func (p previewResult) diagnostics() (text string) {
	for _, d := range pulumistate.Object(p).List("diagnostics") {
		if message := diagnosticText(d.Text("message")); message != "" {
			text += message + "\n"
		}
	}
	return text
}

// messages returns the texts of the distinct diagnostics with the given severities.
func (p previewResult) messages(severities ...string) (messages []string) {
	for _, d := range pulumistate.Object(p).List("diagnostics") {
		text, severity := diagnosticText(d.Text("message")), cmp.Or(d.Text("severity"), "info")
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

func (p previewResult) summary(stack string, deployed deployedSettings, definitions []string) Summary {
	// The lists are not nil, so that they are encoded as [] if they are empty.
	summary := Summary{
		Stack: stack, HasChanges: hasChanges(pulumistate.Object(p).Object("changeSummary")),
		Settings:    append([]SettingChange{}, deployed.changesTo(pulumistate.Object(p).Object("config"))...),
		Resources:   []ResourceChange{},
		Definitions: append([]string{}, definitions...),
		Warnings:    append([]string{}, p.messages("warning")...),
	}
	for _, step := range pulumistate.Object(p).List("steps") {
		change, isChange := resourceChangeOf(step.Text("op"), step.Object("oldState"), step.Object("newState"))
		if isChange && !change.isBookkeeping() {
			summary.Resources = append(summary.Resources, change)
			summary.DisconnectsClients = summary.DisconnectsClients || change.DisconnectsClients
		}
	}
	return summary
}
