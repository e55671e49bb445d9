//go:build cluster

package compare

import (
	"context"
	"flag"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "write the results into README.md")

// applicationGroup contains the test applications of one run, which exercises one Warren command, or none
// if the run is undisturbed. The group has one application for each messaging pattern in patterns_test.go.
type applicationGroup []*application

// newRun creates virtual hosts with the given name, and an application for each pattern that the broker
// supports. Nothing is declared yet.
func newRun(t *testing.T, b broker, name string, d delays, idleTimeout time.Duration) applicationGroup {
	t.Helper()
	var r applicationGroup
	for _, p := range patterns(d) {
		if p.needsRabbitMQ4 && b.isRabbitMQ3 {
			continue
		}
		a := &application{
			pattern: p, ctx: t.Context(), vhost: name, idleTimeout: idleTimeout, due: map[string]time.Time{},
		}
		// These patterns keep a client connected, so they get a separate virtual host. A migration treats a
		// virtual host with connected clients differently from one without.
		if p.polls || p.usesDirectReplyTo {
			a.vhost += "-online"
		}
		t.Cleanup(a.disconnect)
		r = append(r, a)
	}
	for _, vhost := range r.vhosts() {
		b.addVHost(t, vhost)
	}
	return r
}

// newDisturbedRun returns the applications for a run that a Warren command will disturb. Their message
// delays are long enough to be still pending when the command starts.
func (s *stack) newDisturbedRun(t *testing.T, b broker, name string) applicationGroup {
	t.Helper()
	d := delays{pending: s.messageDelay, afterFailure: time.Second, delayedRetry: s.messageDelay}
	return newRun(t, b, name, d, s.idleTimeout())
}

// idleTimeout returns how long an application waits for its next message.
func (s *stack) idleTimeout() time.Duration { return 2 * s.messageDelay }

func (r applicationGroup) vhosts() []string {
	var vhosts []string
	for _, a := range r {
		if !slices.Contains(vhosts, a.vhost) {
			vhosts = append(vhosts, a.vhost)
		}
	}
	return vhosts
}

// deleteVHosts deletes the run's virtual hosts from a broker, so that they do not affect later commands.
func (r applicationGroup) deleteVHosts(t *testing.T, b broker) {
	for _, vhost := range r.vhosts() {
		assert.NoError(t, b.request(context.Background(), http.MethodDelete, "vhosts/"+vhost, nil, nil))
	}
}

// each calls step for all applications concurrently.
func (r applicationGroup) each(step func(*application)) {
	var group sync.WaitGroup
	for _, a := range r {
		group.Go(func() { step(a) })
	}
	group.Wait()
}

// where returns the applications that satisfy a condition.
func (r applicationGroup) where(condition func(*application) bool) applicationGroup {
	return slices.DeleteFunc(slices.Clone(r), func(a *application) bool { return !condition(a) })
}

// start starts all applications. Applications with a delay start last, so that as much of the delay as
// possible remains.
func (r applicationGroup) start(b broker) {
	r.where(func(a *application) bool { return a.delay == 0 }).each(func(a *application) { a.start(b) })
	r.where(func(a *application) bool { return a.delay > 0 }).each(func(a *application) { a.start(b) })
}

// baseline contains the deliveries of each pattern in an undisturbed run, by pattern name.
type baseline map[string][]delivery

// runUndisturbed runs all patterns on a broker without running any command.
func (s *stack) runUndisturbed(t *testing.T, b broker) baseline {
	t.Helper()
	r := newRun(t, b, "undisturbed", delays{time.Second, time.Second, time.Second}, s.idleTimeout())
	defer r.deleteVHosts(t, b)
	r.each(func(a *application) {
		a.start(b)
		// The retry delay begins only when the client that holds the unacknowledged messages disconnects.
		if a.usesDelayedRetry {
			a.disconnect()
		}
		a.startConsumers(b)
		a.finish(b)
	})
	expected := baseline{}
	for _, a := range r {
		expected[a.name] = a.received()
		assert.NoError(t, a.err, "%s, undisturbed", a.title)
		assert.Len(t, expected[a.name], a.published*a.eventsPerMessage, "%s, undisturbed", a.title)
	}
	return expected
}

// docsMutex guards the documentation page, because subtests run concurrently.
var docsMutex sync.Mutex

// verify compares each application's deliveries with those of the undisturbed run, and summarizes the
// outcome as a table cell. It then checks those cells against the given column of the table in
// README.md, or rewrites the column if -update is set. Patterns that are not part of the run
// are marked as not applicable.
func (r applicationGroup) verify(t *testing.T, column string, expected baseline) {
	t.Helper()
	require.Contains(t, columns, column)
	cells := map[string]string{}
	for _, a := range r {
		cell, differences := compare(expected[a.name], a.received())
		switch {
		case cell != same:
			t.Errorf("%s: %s, with %d differences such as:\n%s\n%v", a.title, cell, len(differences),
				strings.Join(differences[:min(len(differences), 6)], "\n"), a.err)
		case a.err != nil:
			cell = "failed"
			t.Errorf("%s: %v", a.title, a.err)
		case a.refused:
			cell = "refused: " + a.refusal.label
		}
		cells[a.title] = cell
	}

	docsMutex.Lock()
	defer docsMutex.Unlock()
	page, err := os.ReadFile(docsPath)
	require.NoError(t, err)
	documented, err := parseTable(string(page))
	require.NoError(t, err)
	for _, p := range patterns(delays{}) {
		cell, applies := cells[p.title]
		if !applies {
			cell = notApplicable
		}
		if *update {
			documented.set(p.title, column, cell)
		} else if cell != documented[p.title][column] {
			t.Errorf("%s: the result is %q, but the documentation lists %q. If the result is correct, run the test "+
				"with -update",
				p.title, cell, documented[p.title][column])
		}
	}
	if *update {
		var rows []string
		for _, p := range patterns(delays{}) {
			rows = append(rows, p.title)
		}
		updated, err := replaceTable(string(page), documented, rows)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(docsPath, []byte(updated), 0o644))
	}
}
