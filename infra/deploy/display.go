package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"warren/infra/pulumistate"
	"warren/internal/progress"
	"warren/internal/project"
	"warren/internal/terminal"
)

// maxSilence is the time without output after which a deployment says that it is still running.
const maxSilence = 20 * time.Second

// display turns the events that `pulumi up --json` prints into an account for the cluster's operator. Only
// Pulumi knows which containers it replaces, and without a preview it finds that out one container at a time.
// The display therefore leads with the changed settings and definitions, and announces each restart before
// the container is stopped.
type display struct {
	stack *Stack
	start time.Time

	// mutex guards the remaining fields, and the output.
	mutex sync.Mutex
	// lead contains what is printed before the first change. It is nil once that has happened.
	lead *Summary
	// warnings contains the warnings so far, which are not repeated.
	warnings []string
	// errorTexts contains the errors so far. hasFailed is true once Pulumi has begun to write one to standard
	// error.
	errorTexts []string
	hasFailed  bool
	// hasBegun is true once Pulumi has begun to change a resource, and hasChanges is Pulumi's final verdict.
	hasBegun, hasChanges bool
	// statuses contains the lines of progress so far, and lastOutput is the time of the most recent output.
	statuses   []string
	lastOutput time.Time
}

// deploy runs `pulumi up` without a preview. shown is the summary that the user has already seen, or nil. If
// the user has passed flags to Pulumi, deploy shows Pulumi's own output.
func (s *Stack) deploy(ctx context.Context, shown *Summary) error {
	if len(s.opts.PulumiFlags) > 0 {
		return s.runOperation(ctx, "up", noPromptFlags...)
	}
	if err := s.removeChangesFile(); err != nil {
		return err
	}
	d := &display{stack: s, start: time.Now(), lastOutput: time.Now()}
	if shown == nil {
		d.lead = &Summary{}
	} else {
		d.warnings = slices.Clone(shown.Warnings)
	}

	stdout, stderr := &lineWriter{handle: d.handleOutput}, &lineWriter{handle: d.handleStandardError}
	stop := d.breakSilences()
	err := s.runOperationTo(ctx, stdout, stderr, "up",
		slices.Concat(noPromptFlags, []string{"--json", "--color", "never"})...)
	stop()
	stdout.flush()
	stderr.flush()
	return d.finish(ctx, err)
}

// breakSilences reports that the deployment is still running whenever nothing has been printed for
// maxSilence, until stop is called.
func (d *display) breakSilences() (stop func()) {
	var check progress.Func = func(line string) {
		d.mutex.Lock()
		defer d.mutex.Unlock()
		if time.Since(d.lastOutput) >= maxSilence {
			d.printLine(d.stack.opts.Stderr, line)
		}
	}
	return check.Every(time.Second, func() string { return "Still deploying, after " + d.elapsed() + "." })
}

func (d *display) elapsed() string { return time.Since(d.start).Round(time.Second).String() }

// print prints a text that can contain names from clients, or the backend's URL.
func (d *display) print(out io.Writer, text string) {
	fmt.Fprint(out, terminal.EscapeLines(project.Redact(text, d.stack.backend)))
	d.lastOutput = time.Now()
}

func (d *display) printLine(out io.Writer, line string) { d.print(out, line+"\n") }

// handleOutput handles a line of Pulumi's standard output. Anything but an event is passed on.
func (d *display) handleOutput(line string) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	var event pulumistate.Object
	if err := json.Unmarshal([]byte(line), &event); err != nil {
		d.printLine(d.stack.opts.Stdout, line)
		return
	}
	switch status, isStatus := statusOf(event); {
	case isStatus:
		d.showStatus(status)
	case event["preludeEvent"] != nil && d.lead != nil:
		d.lead.Settings = d.stack.deployed.changesTo(event.Object("preludeEvent").Object("config"))
	case event["resourcePreEvent"] != nil:
		d.beginStep(event.Object("resourcePreEvent").Object("metadata"))
	case event["diagnosticEvent"] != nil:
		d.diagnose(event.Object("diagnosticEvent"))
	case event["policyEvent"] != nil:
		violation := event.Object("policyEvent")
		text := "policy " + violation.Text("policyName") + ": " + diagnosticText(violation.Text("message"))
		if violation.Text("enforcementLevel") == "mandatory" {
			d.errorTexts = append(d.errorTexts, text)
		} else {
			d.warn(text)
		}
	case event["summaryEvent"] != nil:
		d.hasChanges = hasChanges(event.Object("summaryEvent").Object("resourceChanges"))
	}
}

// handleStandardError handles a line of Pulumi's standard error, which ends with the error that stops Pulumi.
func (d *display) handleStandardError(line string) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	switch text := diagnosticText(line); {
	case text == "":
	case d.hasFailed || strings.HasPrefix(line, "error: "):
		d.hasFailed = true
		d.errorTexts = append(d.errorTexts, text)
	default:
		d.printLine(d.stack.opts.Stderr, line)
	}
}

// beginStep announces a step that the cluster's users may notice.
func (d *display) beginStep(step pulumistate.Object) {
	if pulumistate.DockerKinds[step.Text("type")] != "" {
		d.printLead()
	}
	operation := step.Text("op")
	switch operation {
	case "same", "read":
		return
	case "create-replacement": // Of the three steps of a replacement, this one stops the old container.
		operation = "replace"
	case "replace":
		return
	}
	d.hasBegun = d.hasBegun || step.Object("new")["custom"] == true || step.Object("old")["custom"] == true
	change, isChange := resourceChangeOf(operation, step.Object("old"), step.Object("new"))
	if isChange && !change.isBookkeeping() {
		d.printLine(d.stack.opts.Stdout, change.announcement())
	}
}

// printLead prints the changed settings and definitions, and the warnings so far, unless it has done so.
func (d *display) printLead() {
	if d.lead == nil {
		return
	}
	var err error
	if d.lead.Definitions, err = d.stack.readChangesFile(); err != nil {
		d.warn(err.Error())
	}
	d.lead.Warnings = d.warnings
	d.print(d.stack.opts.Stdout, d.lead.sections())
	d.lead = nil
}

func (d *display) diagnose(diagnostic pulumistate.Object) {
	text := diagnosticText(diagnostic.Text("message"))
	switch severity := diagnostic.Text("severity"); {
	case text == "" || severity == "debug":
	case severity == "error":
		d.errorTexts = append(d.errorTexts, withResource(diagnostic, text))
	case severity == "warning":
		d.warn(text)
	case isListOfDefinitions(diagnostic): // The summary has them.
	default:
		d.printLine(d.stack.opts.Stderr, text)
	}
}

func (d *display) warn(text string) {
	if slices.Contains(d.warnings, text) {
		return
	}
	d.warnings = append(d.warnings, text)
	if d.lead == nil {
		d.printLine(d.stack.opts.Stderr, "warning: "+text)
	}
}

// showStatus prints a line of progress, unless it has been printed before. Jobs repeat what they wait for.
func (d *display) showStatus(text string) {
	if text != "" && !slices.Contains(d.statuses, text) {
		d.statuses = append(d.statuses, text)
		d.printLine(d.stack.opts.Stderr, text)
	}
}

// finish prints what is left to say once Pulumi has exited with runErr, and returns the deployment's error.
func (d *display) finish(ctx context.Context, runErr error) error {
	s := d.stack
	if d.lead != nil {
		// The settings are left out, because the program has not accepted them, and may have found a password.
		d.print(s.opts.Stdout, Summary{Warnings: d.warnings}.sections())
	}
	reason := project.Redact(failureReason(d.errorTexts), s.backend)
	switch {
	case runErr == nil:
		if reason != "" {
			d.printLine(s.opts.Stderr, "warning: "+reason)
		}
		if d.hasChanges {
			d.printLine(s.opts.Stdout, fmt.Sprintf("Applied the changes to stack %s in %s.\n", s.name, d.elapsed()))
		} else {
			d.printLine(s.opts.Stdout, fmt.Sprintf("Nothing had to change in stack %s.\n", s.name))
		}
		return nil
	case ctx.Err() != nil && reason != "" && !verdict.MatchString(reason):
		return errors.Join(errors.New(reason), runErr)
	case ctx.Err() != nil || reason == "" || errors.Is(runErr, project.ErrPassphrase):
		return runErr
	case d.hasBegun:
		return fmt.Errorf("the deployment of stack %s failed:\n%s", s.name, reason)
	}
	if err := project.PassphraseError(s.name, reason); err != nil {
		return err
	}
	return s.refusal(reason)
}

// lineWriter calls handle for each line that is written to it, without its line break.
type lineWriter struct {
	handle  func(line string)
	pending []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		w.pending = append(w.pending, part...)
		if bytes.HasSuffix(part, []byte("\n")) {
			w.flush()
		}
	}
	return len(p), nil
}

// flush handles the pending line, even if it is incomplete.
func (w *lineWriter) flush() {
	if len(w.pending) > 0 {
		w.handle(strings.TrimSuffix(string(w.pending), "\n"))
		w.pending = w.pending[:0]
	}
}
