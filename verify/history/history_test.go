package history

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestRecorderIsSafeForConcurrentUse(t *testing.T) {
	const clients, messages = 8, 500
	r := NewRecorder("test", LoadBalancer, AnyNode)
	r.TrafficStarts()
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() {
			for m := range messages {
				id := fmt.Sprintf("p%d-%d", c, m)
				// The arguments are the producer, its path (the way in which it connects) and the message ID.
				a := r.Attempt(fmt.Sprintf("p%d", c), LoadBalancer, id)
				if m%2 == 0 {
					a.Done(Confirmed, nil)
				} else {
					a.Done(Unknown, errors.New("connection reset"))
				}
				r.Received(Delivery{ID: id, Consumer: "c", Path: AnyNode})
				_ = r.Counts()
			}
		})
	}
	wg.Wait()
	r.TrafficStops()

	assert.Equal(t, Counts{Attempted: clients * messages, Confirmed: clients * messages / 2,
		Delivered: clients * messages}, r.Counts())
	h := r.History()
	require.Len(t, h.Publishes, clients*messages)
	require.Len(t, h.Deliveries, clients*messages)
	for i := 1; i < len(h.Publishes); i++ {
		require.LessOrEqual(t, h.Publishes[i-1].At, h.Publishes[i].At, "publishes must be sorted by time")
	}
	assert.Positive(t, h.Traffic.Length())
}

func TestAttemptWithoutOutcomeIsUnknown(t *testing.T) {
	r := NewRecorder("test")
	r.Attempt("p", AnyNode, "p-1")
	h := r.History()
	require.Len(t, h.Publishes, 1)
	assert.Equal(t, Unknown, h.Publishes[0].Outcome)
	assert.Zero(t, h.Publishes[0].Done)
	assert.Equal(t, 1, r.Counts().Pending)
}

func TestMissingCountsConfirmedButUndelivered(t *testing.T) {
	r := NewRecorder("test")
	for _, id := range []string{"a", "b", "c"} {
		r.Attempt("p", AnyNode, id).Done(Confirmed, nil)
	}
	r.Attempt("p", AnyNode, "d").Done(Unknown, nil)
	r.Received(Delivery{ID: "b", Consumer: "c", Path: AnyNode})
	r.Received(Delivery{ID: "b", Consumer: "c", Path: AnyNode, Redelivered: true})
	// Messages "a" and "c" are missing. "d" does not count, because it was not confirmed.
	assert.Equal(t, 2, r.Missing())

	late := r.Attempt("p", AnyNode, "e")
	// Message "e" is delivered before its confirm reaches the producer, so it is never missing. The deliveries
	// of the unconfirmed "d" and of an unknown message must not change the count either.
	r.Received(Delivery{ID: "e", Consumer: "c", Path: AnyNode})
	late.Done(Confirmed, nil)
	r.Received(Delivery{ID: "d", Consumer: "c", Path: AnyNode})
	r.Received(Delivery{ID: "never-published", Consumer: "c", Path: AnyNode})
	assert.Equal(t, 2, r.Missing())
}

func TestSilentPathsLackAConfirmOrADelivery(t *testing.T) {
	// The recorder has three paths, "a", "b" and "c". Only path "a" gets both a confirm and a delivery. The
	// consumer also happens to be named "c".
	r := NewRecorder("test", "a", "b", "c")
	r.Attempt("p", "a", "1").Done(Confirmed, nil)
	r.Attempt("p", "b", "2").Done(Confirmed, nil)
	r.Received(Delivery{ID: "1", Consumer: "c", Path: "a"})
	r.Received(Delivery{ID: "2", Consumer: "c", Path: "c"})
	assert.Equal(t, []string{"b", "c"}, r.SilentPaths())
}

func TestTrafficStopsOnce(t *testing.T) {
	r := NewRecorder("test")
	r.TrafficStops()
	first := r.History().Traffic.To
	r.TrafficStops()
	assert.Positive(t, first)
	assert.Equal(t, first, r.History().Traffic.To)
	assert.False(t, r.History().Drained)
	r.Drained()
	assert.True(t, r.History().Drained)
}

func TestMissingDependsOnTheAudience(t *testing.T) {
	// The audience determines whether a message must reach the consumers of all paths (Everyone), or just one
	// consumer. wantCounts lists the expected values of Missing at the three points described below.
	for audience, wantCounts := range map[Audience][]int{
		Anyone: {1, 0, 0}, Everyone: {1, 1, 0}, SingleActiveConsumer: {1, 0, 0},
	} {
		r := NewRecorder("test", "a", "b")
		r.SetWorkload("w", audience)
		r.Attempt("p", "a", "1").Done(Confirmed, nil)
		r.Attempt("p", "b", "2").Done(Confirmed, nil)
		r.Received(Delivery{ID: "2", Path: "a"})
		r.Received(Delivery{ID: "2", Path: "b"})
		r.Received(Delivery{ID: "1", Path: "b", Unfinished: true})
		// Record the number of missing messages three times: after message 1 has been rejected on path b, after
		// it has been processed on path a, and after it has also been processed on path b.
		missingCounts := []int{r.Missing()}
		r.Received(Delivery{ID: "1", Path: "a"})
		missingCounts = append(missingCounts, r.Missing())
		r.Received(Delivery{ID: "1", Path: "b"})
		assert.Equal(t, wantCounts, append(missingCounts, r.Missing()), "%v", audience)

		// Stored messages wait in a separate queue until the end of the run.
		r.Attempt("p", Stored, "3").Done(Confirmed, nil)
		assert.Equal(t, 1, r.Missing())
		r.Received(Delivery{ID: "3", Path: Stored})
		assert.Zero(t, r.Missing(), "a stored message needs only one consumer")
	}
}

func TestSingleActiveConsumerIsEnough(t *testing.T) {
	for audience, wantSilent := range map[Audience][]string{Anyone: {"b"}, SingleActiveConsumer: nil} {
		r := NewRecorder("test", "a", "b")
		r.SetWorkload("w", audience)
		r.Attempt("p", "a", "1").Done(Confirmed, nil)
		r.Attempt("p", "b", "2").Done(Confirmed, nil)
		assert.Equal(t, []string{"a", "b"}, r.SilentPaths())
		r.Received(Delivery{ID: "1", Consumer: "c", Path: "a"})
		assert.Equal(t, wantSilent, r.SilentPaths())
	}
}

func TestHistoryIsACopy(t *testing.T) {
	r := NewRecorder("test", AnyNode)
	a := r.Attempt("p", AnyNode, "p-1")
	h := r.History()
	a.Done(Confirmed, nil)
	r.Event(Note, "", "later")
	assert.Equal(t, Unknown, h.Publishes[0].Outcome)
	assert.Empty(t, h.Events)
}

func TestFaultWindowStepsInOrder(t *testing.T) {
	r := NewRecorder("test")
	w := r.FaultBegins("leader killed")
	w.Injected()
	w.Healing()
	w.Healed()
	f := r.History().Faults[0]
	assert.Equal(t, "leader killed", f.Fault)
	assert.Less(t, f.Started, f.Injected)
	assert.Less(t, f.Injected, f.Healing)
	assert.Less(t, f.Healing, f.Healed)
}

// sampleHistory returns a small history that contains every kind of record.
func sampleHistory() History {
	return History{
		Scenario: "leader killed",
		Started:  time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC),
		Paths:    []string{LoadBalancer, AnyNode, "rabbit1"},
		Traffic:  Span{From: time.Second, To: 9 * time.Second},
		Drained:  true,
		Publishes: []Publish{
			{ID: "p-1", Producer: "p", Path: LoadBalancer, At: time.Second, Done: 1100 * time.Millisecond,
				Outcome: Confirmed},
			{ID: "p-2", Producer: "p", Path: LoadBalancer, At: 2 * time.Second, Outcome: Unknown,
				Error: "<reset> & gone"},
		},
		Deliveries: []Delivery{{ID: "p-1", Consumer: "c", Path: AnyNode, At: 1200 * time.Millisecond,
			Redelivered: true}},
		Events: []Event{{At: 3 * time.Second, Kind: Client, Subject: "p", Text: "reconnecting"}},
		Faults: []FaultWindow{{Fault: "leader killed", Started: 3, Injected: 4, Healing: 5, Healed: 6}},
		Declarations: []Declaration{
			{Client: "c", Name: "x", Call: Declare, Type: "direct", At: 1, Done: 2, Response: Done},
			{Client: "c", Name: "x", Call: Inspect, At: 3},
		},
		Applications: []Application{{Name: "a", Role: Requester, Path: LoadBalancer}},
		Services:     []Service{{Application: "a", Node: "rabbit1", At: 7}},
	}
}

func TestSavedHistoryLoadsUnchanged(t *testing.T) {
	for _, name := range []string{"h.jsonl", "h.jsonl.gz", "new/directory/h.jsonl"} {
		path := filepath.Join(t.TempDir(), name)
		require.NoError(t, sampleHistory().Save(path))
		got, err := Load(path)
		require.NoError(t, err)
		assert.Equal(t, sampleHistory(), got)
	}
}

func TestReadSortsByTime(t *testing.T) {
	shuffled := sampleHistory()
	shuffled.Publishes[0], shuffled.Publishes[1] = shuffled.Publishes[1], shuffled.Publishes[0]
	var b bytes.Buffer
	require.NoError(t, shuffled.Write(&b))
	got, err := read(&b)
	require.NoError(t, err)
	assert.Equal(t, sampleHistory(), got)
}

func TestReadRejectsATruncatedHistory(t *testing.T) {
	var b bytes.Buffer
	require.NoError(t, sampleHistory().Write(&b))
	lines := strings.SplitAfter(strings.TrimSpace(b.String()), "\n")
	for kept := 1; kept < len(lines); kept++ {
		_, err := read(strings.NewReader(strings.Join(lines[:kept], "")))
		assert.ErrorContains(t, err, "incomplete", "%d lines", kept)
	}
}

func TestReadRejectsInvalidInput(t *testing.T) {
	for name, c := range map[string]struct{ text, wantErr string }{
		"empty":           {"", "empty"},
		"no header":       {`{"publish":{"id":"a"}}`, "first record"},
		"two headers":     {`{"history":{}}` + "\n" + `{"history":{}}`, "first record"},
		"unknown record":  {`{"history":{}}` + "\n" + `{}`, "record 2 is not a history"},
		"another version": {`{"history":{"begun":1}}`, `unknown field "begun"`},
		"broken line":     {`{"history":{}}` + "\n" + `{"publish":`, "record 2"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := read(strings.NewReader(c.text))
			require.Error(t, err)
			assert.Contains(t, err.Error(), c.wantErr)
		})
	}
}

func TestLoadNamesTheFile(t *testing.T) {
	_, err := Load("/does/not/exist.jsonl")
	require.Error(t, err)
	assert.Contains(t, err.Error(), "/does/not/exist.jsonl")
}

func TestEndIsTheLatestOffset(t *testing.T) {
	assert.Equal(t, 9*time.Second, sampleHistory().End())
	h := sampleHistory()
	h.Deliveries[0].At = time.Minute
	assert.Equal(t, time.Minute, h.End())
}

func BenchmarkRecorder(b *testing.B) {
	r := NewRecorder("bench")
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			r.Attempt("p", AnyNode, "id").Done(Confirmed, nil)
		}
	})
}

func TestSaveInFollowsNoLinkOutOfTheDirectory(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	require.NoError(t, sampleHistory().SaveIn(dir, "new/history.gz"))
	require.NoError(t, os.Symlink(outside, filepath.Join(dir, "link")))
	require.Error(t, sampleHistory().SaveIn(dir, "link/history.gz"))
	assert.NoFileExists(t, filepath.Join(outside, "history.gz"))
}
