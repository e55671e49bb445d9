package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/component"
	"warren/infra/pulumistate"
	"warren/topology"
)

type object = pulumistate.Object

const urnPrefix = "urn:pulumi:dev::warren::"

// eventLine returns a line of the output of `pulumi up --json`.
func eventLine(kind string, fields object) string {
	text, _ := json.Marshal(object{kind: fields})
	return string(text) + "\n"
}

func diagnosticLine(severity, urn, message string) string {
	return eventLine("diagnosticEvent", object{"severity": severity, "urn": urn, "message": message + "\n"})
}

func statusLine(message string) string {
	return eventLine("diagnosticEvent", object{"severity": "info", "ephemeral": true, "message": message + "\n"})
}

// stepLines returns the events that begin the given operations on a container.
func stepLines(name, role string, operations ...string) (lines string) {
	state := object{"type": pulumistate.ContainerType, "custom": true, "inputs": object{
		"name": name, "labels": []object{{"label": topology.LabelRole, "value": role}},
	}}
	for _, operation := range operations {
		lines += eventLine("resourcePreEvent", object{"metadata": object{
			"op": operation, "type": state["type"], "old": state, "new": state,
			"urn":     urnPrefix + pulumistate.ContainerType + "::" + name,
			"logical": operation != "create-replacement" && operation != "delete-replaced",
		}})
	}
	return lines
}

// summaryLine returns the last event of a run that consists of one operation.
func summaryLine(operation string) string {
	return eventLine("summaryEvent", object{"resourceChanges": object{operation: 1}})
}

// replay deploys with a fake pulumi that prints events and stderr, and exits with the given status. The last
// deployment had a heartbeat of 60 seconds, and this one adds a queue.
func replay(t *testing.T, shown *Summary, events, stderr string, status int) (output string, err error) {
	t.Helper()
	dir := t.TempDir()
	for name, content := range map[string]string{
		"events": events, "stderr": stderr,
		"pulumi": fmt.Sprintf("#!/bin/sh\necho '[\"+ queue orders in vhost /\"]' >\"$%s\"\n"+
			"cat events; cat stderr >&2; exit %d\n", topology.ChangesVariable, status),
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	var out outputBuffer
	s := &Stack{
		name: "dev", root: dir, workDir: dir, opts: Options{Stdout: &out, Stderr: &out},
		backend:  "postgres://db/states?password=s3cret",
		deployed: deployedSettings{"warren:heartbeatSeconds": {Value: "60"}},
	}
	err = s.deploy(t.Context(), shown)
	return out.String(), err
}

var (
	preludeLine   = eventLine("preludeEvent", object{"config": object{"warren:heartbeatSeconds": "30"}})
	pluginWarning = diagnosticLine("warning", "", "using pulumi-resource-docker from $PATH at /bin/plugin")
	rollingEvents = preludeLine + pluginWarning + diagnosticLine("warning", "", "no TLS") +
		stepLines("template", topology.RoleTemplate, "create-replacement", "replace") +
		diagnosticLine("info", urnPrefix+pulumistate.StashType+"::"+topology.ApplicationResource,
			"1 change:\n+ queue orders") +
		stepLines("rabbit1", topology.RoleNode, "create-replacement", "replace") +
		statusLine("Waiting.") + statusLine("Testing.") + statusLine("Waiting.") +
		diagnosticLine("warning", "", "rabbit1 was \x1b killed") +
		stepLines("rabbit1-join", topology.RoleJoinJob, "create-replacement", "replace") +
		stepLines("haproxy", topology.RoleLoadBalancer, "same") +
		stepLines("rabbit1", topology.RoleNode, "delete-replaced") +
		eventLine("summaryEvent", object{"resourceChanges": object{"replace": 3, "same": 1}})
)

func TestUpLeadsWithWhatChangesForTheUser(t *testing.T) {
	output, err := replay(t, nil, rollingEvents, "warning: using pulumi-language-go from $PATH at /bin/go\n", 0)
	require.NoError(t, err)
	assert.Regexp(t, `^Settings:
  ~ warren:heartbeatSeconds: 60 => 30

Definitions:
  \+ queue orders in vhost /

Warnings:
  no TLS

Restarting rabbit1. Its clients will have to reconnect.
Waiting.
Testing.
warning: rabbit1 was \\x1b killed
Applied the changes to stack dev in \d+s.

$`, output)
}

func TestUpDoesNotRepeatTheSummaryOfAPreview(t *testing.T) {
	output, err := replay(t, &Summary{Warnings: []string{"no TLS"}}, rollingEvents, "", 0)
	require.NoError(t, err)
	assert.Regexp(t, `^Restarting rabbit1`, output)
	assert.NotContains(t, output, "no TLS")
	assert.Contains(t, output, "killed", "a new warning is shown")
}

func TestUpSaysThatNothingHadToChange(t *testing.T) {
	output, err := replay(t, &Summary{}, stepLines("rabbit1", topology.RoleNode, "same")+
		eventLine("summaryEvent", object{"resourceChanges": object{"same": 30}}), "", 0)
	require.NoError(t, err)
	assert.Equal(t, "Nothing had to change in stack dev.\n\n", output)
}

func TestTheReasonForAFailureIsGivenOnce(t *testing.T) {
	const container = urnPrefix + pulumistate.ContainerType + "::rabbit1"
	failure := func(urn, message string) string { return diagnosticLine("error", urn, message) }
	begin := stepLines("rabbit1", topology.RoleNode, "create-replacement")
	reported := `before hook "make-way-for-rabbit1" failed: ` + component.ErrReported.Error()
	for name, test := range map[string]struct{ events, stderr, want string }{
		"invalid settings": {
			events: failure("", "warren:nodes is even") + failure("", "update failed"),
			want:   "stack dev cannot be deployed, and nothing was changed:\nwarren:nodes is even",
		},
		"a refusal that says that nothing was changed": {
			events: failure("", "nothing was changed:\nthe queue differs"),
			want:   "stack dev cannot be deployed: nothing was changed:\nthe queue differs",
		},
		"a failure that several resources report": {
			events: begin + failure("", "it crashed. Run `pulumi up` again") + failure(container, reported) +
				failure("", "it crashed. Run `pulumi up` again") + failure("", "update failed"),
			want: "the deployment of stack dev failed:\nit crashed. Run `warren up` again",
		},
		"a failure that ends the wait of another resource": {
			events: failure("", "the queue is invalid") + failure("", "waiting for RPCs: rpc error: code = "+
				"Unavailable desc = resource monitor shut down while waiting on step's done channel"),
			want: "stack dev cannot be deployed, and nothing was changed:\nthe queue is invalid",
		},
		"a refusal in a hook": {
			events: begin + failure(container, `before hook "make-way-for-rabbit1" failed: rabbit1 has messages`),
			want:   "the deployment of stack dev failed:\nrabbit1 has messages",
		},
		"an error of the provider": {
			events: begin + failure(container, "no space left"),
			want:   "the deployment of stack dev failed:\nrabbit1: no space left",
		},
		"nothing but a verdict": {
			events: begin + failure("", "update failed"),
			want:   "the deployment of stack dev failed:\nupdate failed",
		},
		"a policy": {
			events: eventLine("policyEvent",
				object{"policyName": "tls", "enforcementLevel": "mandatory", "message": "is off\n"}),
			want: "stack dev cannot be deployed, and nothing was changed:\npolicy tls: is off",
		},
		"an error of Pulumi itself": {
			stderr: "error: cannot open postgres://db/states?password=s3cret\n  it is locked",
			want: "stack dev cannot be deployed, and nothing was changed:\n" +
				"cannot open postgres://db/states?[secret]\n  it is locked",
		},
		"no reason": {want: "pulumi up: exit status 1"},
	} {
		t.Run(name, func(t *testing.T) {
			warning := diagnosticLine("warning", "", "no TLS")
			output, err := replay(t, nil, preludeLine+warning+test.events, test.stderr, 1)
			require.EqualError(t, err, test.want)
			assert.Equal(t, 1, strings.Count(output, "no TLS"), "a failure does not swallow a warning")
			assert.NotContains(t, output, test.want[strings.LastIndex(test.want, "\n")+1:])
		})
	}
}

func TestOtherOutputIsPassedOn(t *testing.T) {
	output, err := replay(t, nil, "not an event\n"+diagnosticLine("info#err", "", "panic: oh no"),
		"a notice of Pulumi\n", 2)
	require.Error(t, err)
	for _, line := range []string{"not an event\n", "panic: oh no\n", "a notice of Pulumi\n"} {
		assert.Contains(t, output, line)
	}
}

func TestALongSilenceIsBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out outputBuffer
		d := &display{stack: &Stack{opts: Options{Stderr: &out}}, start: time.Now(), lastOutput: time.Now()}
		stop := d.breakSilences()
		time.Sleep(maxSilence / 2)
		d.handleOutput(statusLine("Waiting."))
		time.Sleep(maxSilence * 3 / 2)
		stop()
		assert.Equal(t, "Waiting.\nStill deploying, after 30s.\n", out.String())
	})
}
