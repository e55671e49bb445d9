package deploy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"warren/infra/component"
	"warren/infra/pulumistate"
	"warren/topology"
)

var (
	// diagnosticPrefix matches what Pulumi puts in front of a message from the program.
	diagnosticPrefix = regexp.MustCompile(`^((warning|error): )?((before|after) hook "[^"]*" failed: )?`)
	// verdict matches the errors with which Pulumi only says that something else has failed.
	verdict = regexp.MustCompile(`^(update|preview) (failed|canceled)$|desc = resource monitor shut down`)
)

// diagnosticText returns the message of one of Pulumi's diagnostics, as a user of the warren command needs
// it. It is empty for Pulumi's remark on where it has found a plugin.
func diagnosticText(message string) string {
	if strings.Contains(message, " from $PATH at ") && !strings.Contains(strings.TrimSpace(message), "\n") {
		return ""
	}
	message = diagnosticPrefix.ReplaceAllString(strings.TrimRight(message, " \n"), "")
	return strings.ReplaceAll(message, "`pulumi up` again", "`warren up` again")
}

// statusOf returns the line of progress in one of Pulumi's events, or false if the event has another purpose.
func statusOf(event pulumistate.Object) (string, bool) {
	switch diagnostic := event.Object("diagnosticEvent"); {
	case event["progressEvent"] != nil: // Pulumi downloads or installs a plugin.
		return event.Object("progressEvent").Text("message"), true
	case event["stdoutEvent"] != nil:
		return strings.TrimSpace(event.Object("stdoutEvent").Text("message")), true
	case diagnostic["ephemeral"] == true && diagnostic.Text("severity") == "info":
		return diagnosticText(diagnostic.Text("message")), true
	}
	return "", false
}

// withResource puts the name of a container, a volume or a network in front of the text of its diagnostic,
// unless the text already has it. The Docker provider's errors often do not.
func withResource(diagnostic pulumistate.Object, text string) string {
	urn := diagnostic.URN()
	isDockerObject := urn.IsValid() && pulumistate.DockerKinds[string(urn.Type())] != ""
	if !isDockerObject || strings.Contains(text, urn.Name()) {
		return text
	}
	return urn.Name() + ": " + text
}

// isListOfDefinitions reports whether a diagnostic is the program's list of the changes to the definitions.
func isListOfDefinitions(diagnostic pulumistate.Object) bool {
	return diagnostic.Text("severity") == "info" &&
		strings.HasSuffix(diagnostic.Text("urn"), pulumistate.StashType+"::"+topology.ApplicationResource)
}

// failureReason joins the texts of the errors of a run. Pulumi reports one failure for several resources, so
// it omits repetitions, and also errors that only refer to others, unless there are no others.
func failureReason(errorTexts []string) string {
	var reasons, references []string
	for _, text := range errorTexts {
		switch {
		case text == "" || slices.Contains(reasons, text) || slices.Contains(references, text):
		case verdict.MatchString(text) || strings.HasSuffix(text, component.ErrReported.Error()):
			references = append(references, text)
		default:
			reasons = append(reasons, text)
		}
	}
	if len(reasons) == 0 {
		reasons = references
	}
	return strings.Join(reasons, "\n")
}

// refusal returns the error for a deployment that has not begun.
func (s *Stack) refusal(reason string) error {
	if strings.Contains(strings.ToLower(reason), "nothing was changed") {
		return fmt.Errorf("stack %s cannot be deployed: %s", s.name, reason)
	}
	return fmt.Errorf("stack %s cannot be deployed, and nothing was changed:\n%s", s.name, reason)
}
