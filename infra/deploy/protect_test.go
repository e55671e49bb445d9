package deploy

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/infra/pulumistate"
	"warren/infra/stackfile"
)

// protectedState is the Pulumi state of a protected stack with a volume. Pulumi's protect option is set on
// the resource "guard", not on the volume itself.
const protectedState = `{"version": 3, "deployment": {"resources": [
	{"type": "docker:index/volume:Volume", "urn": "data"},
	{"type": "pulumi:index:Stash", "urn": "guard", "protect": true}]}}`

func TestAFlagDoesNotLiftTheProtection(t *testing.T) {
	p := newProject(t, protectedState)
	for _, setting := range []string{"warren:protect=false", "protect=false"} {
		_, err := stackfile.Read(p.File("."), "dev", []string{setting})
		assert.ErrorContains(t, err, "write this setting into Pulumi.dev.yaml")
	}
}

func TestDownNeedsProtectFalseInTheStackFile(t *testing.T) {
	// Each key is the content of the stack file. "flase" is misspelled on purpose: an invalid value must not
	// lift the protection.
	for stackFileText, wantRefusal := range map[string]bool{
		"config: {}": true, "config: {warren:protect: true}": true, "config: {warren:protect: flase}": true,
		"config: {warren:protect: false}": false, "config: {protect: false}": false,
	} {
		p := newProject(t, protectedState)
		p.Write("Pulumi.dev.yaml", stackFileText)
		s, _ := p.openWith("dev", Options{Lost: true})
		err := s.Down(t.Context())
		if wantRefusal {
			assert.ErrorContains(t, err, "write `warren:protect: false` into Pulumi.dev.yaml", stackFileText)
			assert.NotContains(t, p.Calls(), "stack rm", stackFileText)
		} else {
			assert.NoError(t, err, stackFileText)
			assert.Contains(t, p.Calls(), "stack rm --yes dev --force\n", stackFileText)
		}
	}
}

func TestDisruptingAProtectedStackNeedsYesWithoutATerminal(t *testing.T) {
	// up deploys a protected stack whose preview shows the operation op on a container with the given role. It
	// returns the output and the Pulumi commands that were run.
	up := func(op, role string, yes bool) (output, calls string) {
		p := newProject(t, `{"deployment": {"resources": [{"type": "`+pulumistate.ContainerType+`"}]}}`)
		p.Write("Pulumi.dev.yaml", "config: {}")
		p.fakePreview("[]", stepLines("c", role, op)+summaryLine(op))
		output, _ = p.up(Options{Yes: yes})
		return output, p.Calls()
	}
	for _, op := range []string{"replace", "delete"} {
		output, calls := up(op, "node", false)
		assert.Regexp(t, `(?s)will have to reconnect:\n  (restart|delete the container) c\n.*Nothing was changed`,
			output)
		assert.NotContains(t, calls, "pulumi up")
	}
	_, calls := up("replace", "node", true)
	assert.Contains(t, calls, "pulumi up")
	_, calls = up("replace", "join", false)
	assert.Contains(t, calls, "pulumi up", "replacing a job does not affect clients")
}

func TestAProtectedStackShowsItsChangesBeforeItAsks(t *testing.T) {
	for _, answerErr := range []error{nil, errors.New("declined")} {
		p := newProject(t, emptyState)
		p.Write("Pulumi.dev.yaml", "config: {}")
		p.fakePreview(`["+ queue orders"]`, summaryLine("update"))
		var output *outputBuffer
		var s *Stack
		asked := false
		s, output = p.openWith("dev", Options{Confirm: func(string) error {
			asked = true
			assert.Contains(t, output.String(), "Definitions:\n  + queue orders\n")
			return answerErr
		}})
		assert.ErrorIs(t, s.Up(t.Context()), answerErr)
		assert.True(t, asked)
		assert.Equal(t, answerErr == nil, strings.Contains(p.Calls(), "pulumi up"))
		assert.Equal(t, 1, strings.Count(p.Calls(), "pulumi preview"))
	}
}
