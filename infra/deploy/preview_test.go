package deploy

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// fakePreview makes `pulumi preview` report the changes to the definitions, a JSON list, and print events.
func (p *testProject) fakePreview(definitions, events string) {
	p.Write("definitions", definitions)
	p.Write("events", events)
	p.FakePulumi(`[[ $* != "preview "* ]] || {
	cp "$project/definitions" "$WARREN_CHANGES"; cat "$project/events"; exit; }`)
}

func TestASummarySaysWhoseClientsAreDisconnected(t *testing.T) {
	summarize := func(events string) Summary {
		p := newProject(t, emptyState)
		p.fakePreview("[]", pluginWarning+diagnosticLine("warning", "", "no TLS")+events)
		s, _ := p.open("dev")
		summary, err := s.Summarize(t.Context())
		require.NoError(t, err)
		return summary
	}

	restart := summarize(stepLines("rabbit1", topology.RoleNode, "create-replacement", "replace") +
		stepLines("rabbit1-join", topology.RoleJoinJob, "replace") + summaryLine("replace"))
	require.Len(t, restart.Resources, 1)
	assert.Equal(t, "restart rabbit1", restart.Resources[0].String())
	assert.True(t, restart.HasChanges && restart.DisconnectsClients)
	assert.Equal(t, []string{"no TLS"}, restart.Warnings)

	growth := summarize(stepLines("rabbit4", topology.RoleNode, "create") + summaryLine("create"))
	assert.True(t, growth.HasChanges)
	assert.False(t, growth.DisconnectsClients)
	assert.False(t, summarize(summaryLine("same")).HasChanges)
}

func TestAPreviewShowsItsProgressWhileItRuns(t *testing.T) {
	p := newProject(t, emptyState)
	p.Write("first", statusLine("Pulling rabbitmq:4.3.")+statusLine("Pulling rabbitmq:4.3."))
	p.FakePulumi(`[[ $* != "preview "* ]] || {
	echo [] >"$WARREN_CHANGES"; cat "$project/first"
	until [[ -s $project/last ]]; do sleep 0.01; done; cat "$project/last"; exit; }`)
	s, output := p.open("dev")
	done := make(chan error)
	go func() {
		_, err := s.Summarize(t.Context())
		done <- err
	}()

	const progress = "Comparing stack dev with its files.\nPulling rabbitmq:4.3.\n"
	assert.Eventually(t, func() bool { return output.String() == progress }, time.Minute, 10*time.Millisecond)
	p.Write("last", summaryLine("same"))
	require.NoError(t, <-done)
	assert.Equal(t, progress, output.String())
}

// An incomplete preview would look like one without changes, which needs no confirmation.
func TestAPreviewWithoutASummaryFails(t *testing.T) {
	p := newProject(t, emptyState)
	p.fakePreview("[]", preludeLine)
	s, _ := p.open("dev")
	_, err := s.Summarize(t.Context())
	assert.ErrorContains(t, err, "ended without a summary")
}
