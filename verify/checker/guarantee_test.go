package checker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/history"
)

// using is a faultless history of a workload. What the checker looks for in it is there.
func using(workload string) history.History {
	h := run()
	h.Workload = workload
	switch workload {
	case "stream": // the other consumer gets everything as well
		for _, d := range h.Deliveries {
			for _, path := range h.Paths {
				if path != d.Path {
					other := d
					other.Path, other.Consumer = path, "from "+path
					h.Deliveries = append(h.Deliveries, other)
				}
			}
		}
	case "single-active-consumer":
		for i := range h.Deliveries {
			h.Deliveries[i].Consumer, h.Deliveries[i].Path = "from a", h.Paths[0]
		}
	case "priorities":
		h = addBacklog(h, true)
	case "delayed-retry":
		for i, d := range h.Deliveries {
			h.Deliveries[i].Unfinished = true
			d.At, d.Failures, d.Redelivered = d.At+RetryDelay, 1, true
			h.Deliveries = append(h.Deliveries, d)
		}
	case "declarations":
		h.Declarations = []history.Declaration{
			declaration("a", history.Declare, "direct", 1, history.Done),
			declaration("b", history.Inspect, "", 4, history.Done),
			declaration("a", history.Declare, "fanout", 7, history.Differs),
			declaration("b", history.Delete, "", 10, history.Done),
			declaration("a", history.Inspect, "", 13, history.NotFound),

			of(history.Queue, declaration("a", history.Declare, "1", 1, history.Done)),
			of(history.Queue, declaration("b", history.Declare, "2", 4, history.Differs)),
			of(history.Queue, declaration("b", history.Inspect, "", 7, history.Done)),

			of(history.Policy, declaration("a", history.Declare, "1", 1, history.Done)),
			of(history.Policy, declaration("b", history.Declare, "2", 4, history.Done)),
			of(history.Policy, declaration("a", history.Inspect, "2", 7, history.Done)),
		}
	}
	return h
}

// declaration is a call about an exchange that took a second.
func declaration(client string, call history.Call, kind string, at int, answer history.Answer,
) history.Declaration {
	began := time.Duration(at) * time.Second
	return history.Declaration{Client: client, Name: "x", Call: call, Type: kind, At: began,
		Done: began + time.Second, Answer: answer}
}

// of is the same call about something else.
func of(resource history.Resource, d history.Declaration) history.Declaration {
	d.Of, d.Name = resource, string(resource)
	return d
}

// addBacklog adds messages that were stored and then consumed in one go, one in four with a priority. If that
// is heeded, they come first.
func addBacklog(h history.History, heeded bool) history.History {
	var first, then []history.Delivery
	for i := range 40 {
		p := history.Publish{ID: fmt.Sprint("stored-", i), Producer: "s", Path: history.Stored,
			At: time.Second, Done: 2 * time.Second, Outcome: history.Confirmed}
		d := history.Delivery{ID: p.ID, Consumer: "c", Path: history.Stored, At: 12 * time.Second}
		if i%4 == 0 {
			p.Priority = 9
		}
		h.Publishes = append(h.Publishes, p)
		if heeded && urgent(p) {
			first = append(first, d)
		} else {
			then = append(then, d)
		}
	}
	h.Deliveries = append(append(h.Deliveries, first...), then...)
	return h
}

// Every promise can be seen to be broken: for each workload there is a history in which the checker fails.
func TestEachWorkloadCanFail(t *testing.T) {
	lose := func(h *history.History) {
		id := h.Deliveries[42].ID
		kept := h.Deliveries[:0:0]
		for _, d := range h.Deliveries {
			if d.ID != id {
				kept = append(kept, d)
			}
		}
		h.Deliveries = kept
	}
	type mistake struct {
		what string
		make func(*history.History)
		kind Kind
	}
	mistakes := map[string][]mistake{
		"quorum": {{"lost", lose, Lost}},
		"classic": {{"lost without a fault", lose, Lost}, {"made up", func(h *history.History) {
			h.Deliveries = append(h.Deliveries, history.Delivery{ID: "stranger"})
		}, Unexpected}},
		"stream": {
			{"lost", lose, Lost},
			{"passed over by one consumer", func(h *history.History) { h.Deliveries = h.Deliveries[1:] }, Lost},
			{"out of order", func(h *history.History) {
				h.Deliveries[0].ID, h.Deliveries[2].ID = h.Deliveries[2].ID, h.Deliveries[0].ID
			}, OutOfOrder},
			{"read again from the beginning", func(h *history.History) {
				for _, d := range h.Deliveries {
					if d.Path == h.Paths[0] {
						h.Deliveries = append(h.Deliveries, d)
					}
				}
			}, OffsetLost},
		},
		"dead-letters": {{"refused and gone", func(h *history.History) {
			h.Deliveries[5].Unfinished = true
		}, Lost}},
		"single-active-consumer": {
			{"two at a time", func(h *history.History) {
				for i := range h.Deliveries {
					if i%2 == 1 {
						h.Deliveries[i].Consumer = "from b"
					}
				}
			}, TwoActiveConsumers},
			{"the next one begins too late", func(h *history.History) {
				h.Deliveries[0].ID, h.Deliveries[2].ID = h.Deliveries[2].ID, h.Deliveries[0].ID
			}, OutOfOrder},
		},
		"priorities": {
			{"not heeded", func(h *history.History) {
				*h = addBacklog(run(), false)
				h.Workload = "priorities"
			}, OutOfOrder},
			{"none in the queue", func(h *history.History) {
				*h = run()
				h.Workload = "priorities"
			}, Inconclusive},
		},
		"delayed-retry": {
			{"too soon", func(h *history.History) {
				h.Deliveries[len(h.Deliveries)-1].At -= 500 * ms
			}, RetriedTooSoon},
			{"never", func(h *history.History) { h.Deliveries = h.Deliveries[:len(h.Deliveries)-1] }, Lost},
		},
		"hanging-consumers": {{"kept", func(h *history.History) { h.Deliveries[5].Unfinished = true }, Lost}},
		"flood":             {{"lost", lose, Lost}},
		"many-queues":       {{"lost", lose, Lost}},
		"declarations": {
			{"still there long after it was deleted", func(h *history.History) {
				h.Declarations[4].Answer = history.Done
			}, NotLinearizable},
			{"of two types", func(h *history.History) { h.Declarations[2].Answer = history.Done }, NotLinearizable},
			{"a queue of two types", func(h *history.History) {
				h.Declarations[6].Answer = history.Done
			}, NotLinearizable},
			{"a queue gone without a fault", func(h *history.History) {
				h.Declarations[7].Answer = history.NotFound
			}, NotLinearizable},
			{"a policy that was overwritten", func(h *history.History) {
				h.Declarations[10].Type = "1"
			}, NotLinearizable},
			{"not answered", func(h *history.History) { h.Declarations = nil }, Inconclusive},
		},
	}
	for _, g := range guarantees {
		t.Run(g.Workload, func(t *testing.T) {
			require.Empty(t, Check(using(g.Workload), nil).Violations)
			require.NotEmpty(t, mistakes[g.Workload])
			for _, m := range mistakes[g.Workload] {
				h := using(g.Workload)
				m.make(&h)
				assert.Equal(t, []Kind{m.kind}, kinds(Check(h, nil)), m.what)
			}
		})
	}
}

// A classic queue may lose what it had while its node was down, and serves nobody meanwhile.
func TestClassicQueueMayLoseWhatItHadUnderAFault(t *testing.T) {
	strict := map[string]Expectation{"killed": {MaxOutage: map[string]time.Duration{"": ms}}}
	h := withFault(using("classic"), "killed")
	h.Deliveries = h.Deliveries[50:]
	v := Check(h, strict)
	assert.Empty(t, v.Violations)
	assert.Equal(t, 50, v.Lost.Count, "it is told all the same")

	h.Workload = "quorum"
	assert.Equal(t, []Kind{Lost, OutageTooLong}, kinds(Check(h, strict)))

	h = withFault(using("classic"), "killed")
	h.Deliveries = h.Deliveries[:150]
	assert.Equal(t, []Kind{Lost}, kinds(Check(h, strict)), "what came after the fault")
}

// Streams do not sync what they confirm. Where most nodes lose their power, the end of a stream may be gone.
func TestStreamMayLoseWhatItHasNotSynced(t *testing.T) {
	promises := map[string]Expectation{"all-power-lost": {UnsyncedLost: true}}
	lose := func(workload, fault string) []Kind {
		h := withFault(using(workload), fault)
		h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool {
			return d.At > 3*time.Second && (d.At < 8*time.Second || d.Path == history.AnyNode)
		})
		return kinds(Check(h, promises))
	}
	assert.Empty(t, lose("stream", "all-power-lost"))
	assert.Contains(t, lose("stream", "leader-killed"), Lost)
	assert.Contains(t, lose("quorum", "all-power-lost"), Lost)

	h := addBacklog(withFault(using("stream"), "all-power-lost"), false)
	last := &h.Publishes[len(h.Publishes)-1]
	h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool { return d.ID == last.ID })
	assert.Empty(t, Check(h, promises).Violations)
	last.At = 8 * time.Second
	assert.Equal(t, []Kind{Lost}, kinds(Check(h, promises)), "it was published when all was well")
}

// A power loss takes the end of a stream. What was gone before that is lost, whoever was to get it.
func TestPowerLossExcusesNoEarlierLoss(t *testing.T) {
	promises := map[string]Expectation{"all-power-lost": {UnsyncedLost: true}}
	for from, others := range map[string]bool{"everybody": false, "one consumer": true} {
		h := addBacklog(withFault(using("stream"), "all-power-lost"), false)
		i := slices.IndexFunc(h.Publishes, func(p history.Publish) bool { return p.At == 2*time.Second })
		gone := h.Publishes[i].ID
		h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool {
			return d.ID == gone && (!others || d.Path == history.AnyNode)
		})
		v := Check(h, promises)
		require.Equal(t, []Kind{Lost}, kinds(v), from)
		assert.Equal(t, []string{gone}, v.Violations[0].Messages.IDs, from)

		// It may be gone if all that came later is gone as well.
		h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool {
			return d.Path != history.Stored && d.At > 2*time.Second && d.At < 8*time.Second
		})
		assert.Empty(t, Check(h, promises).Violations, from)
	}

	h := addBacklog(withFault(using("stream"), "all-power-lost"), false)
	stored := h.Publishes[len(h.Publishes)-2].ID
	h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool { return d.ID == stored })
	assert.Equal(t, []Kind{Lost}, kinds(Check(h, promises)), "the last one that was stored is still there")
}

// A classic queue loses nothing if somebody kills the load balancer, or another node. The stored messages may
// be on that one.
func TestClassicQueueKeepsWhatItHasWhileItsNodeIsSpared(t *testing.T) {
	for spared, want := range map[Spared]struct{ flowing, stored []Kind }{
		"":        {nil, nil},
		QueueNode: {[]Kind{Lost}, nil},
		AllNodes:  {[]Kind{Lost}, []Kind{Lost}},
	} {
		promises := map[string]Expectation{"broken": Expectation{}.Sparing(spared)}
		h := withFault(using("classic"), "broken")
		h.Deliveries = h.Deliveries[1:]
		assert.Equal(t, want.flowing, kinds(Check(h, promises)), "%q", spared)

		h.Overlapping = true
		assert.Empty(t, Check(h, promises).Violations, "%q: what is spared is known of one fault by itself", spared)

		h = addBacklog(withFault(using("classic"), "broken"), false)
		h.Deliveries = h.Deliveries[:len(h.Deliveries)-1]
		assert.Equal(t, want.stored, kinds(Check(h, promises)), "%q", spared)
	}
}

// A window in which nothing was done to the cluster excuses nothing.
func TestClassicQueueLosesNothingWithoutAFault(t *testing.T) {
	for _, window := range []string{"nothing", "no-fault"} {
		h := withFault(using("classic"), window)
		h.Deliveries = h.Deliveries[50:]
		assert.Equal(t, []Kind{Lost}, kinds(Check(h, nil)), window)
	}
}

// A message that was published twice fails twice, and each of the two comes again in its own time.
func TestCopiesAreRetriedEachInItsTime(t *testing.T) {
	h := using("delayed-retry")
	second := h.Deliveries[0]
	second.At += 400 * ms
	n := len(h.Publishes) // the first one comes again as the n-th delivery
	require.Equal(t, second.ID, h.Deliveries[n].ID)
	h.Deliveries = slices.Insert(h.Deliveries, n, second)
	assert.Empty(t, Check(h, nil).Violations)
	h.Deliveries[n+1].At -= ms
	assert.Equal(t, []Kind{RetriedTooSoon}, kinds(Check(h, nil)))
}

// A connection can be lost with a message on the way to its consumer. That counts as a failure which nobody
// has seen.
func TestACopyMayFailUnseen(t *testing.T) {
	h := using("delayed-retry")
	n := len(h.Publishes)
	again := h.Deliveries[n]
	again.At -= 400 * ms
	h.Deliveries = slices.Insert(h.Deliveries, n, again)
	assert.Empty(t, Check(h, nil).Violations)
}

// A consumer whose connection is lost is replaced, and what it had is handled by both.
func TestActiveConsumerIsReplaced(t *testing.T) {
	h := using("single-active-consumer")
	for i := range h.Deliveries[100:] {
		h.Deliveries[100+i].Consumer = "from b"
	}
	assert.Equal(t, []Kind{TwoActiveConsumers}, kinds(Check(h, nil)), "for no reason")
	h.Events = []history.Event{{At: 5 * time.Second, Kind: history.Client, Subject: "from a"}}
	h.Deliveries[101].Consumer = "from a"
	assert.Empty(t, Check(h, nil).Violations)

	h.Events[0].At = 3 * time.Second
	assert.Equal(t, []Kind{TwoActiveConsumers}, kinds(Check(h, nil)), "it got messages after that")
	h.Events = nil
	assert.Empty(t, Check(withFault(h, "killed"), nil).Violations, "a fault is in the cluster then")
	h = withFault(h, "killed")
	h.Faults[0].Healing, h.Faults[0].Healed = 4100*ms, 4200*ms
	assert.Equal(t, []Kind{TwoActiveConsumers}, kinds(Check(h, nil)), "the fault was over")
}

// A stream's consumer gets some messages again when it connects again. All get what was published twice.
func TestConsumersOfStreamsMayReadSomeAgain(t *testing.T) {
	twice := using("stream")
	twice.Deliveries = append(twice.Deliveries, twice.Deliveries...)
	assert.Empty(t, Check(twice, nil).Violations)

	h := using("stream")
	h.Deliveries = append(h.Deliveries, h.Deliveries[0], h.Deliveries[2])
	assert.Equal(t, []Kind{OffsetLost}, kinds(Check(h, nil)), "for no reason")
	h.Events = []history.Event{{At: 5 * time.Second, Kind: history.Client, Subject: h.Deliveries[0].Consumer}}
	assert.Empty(t, Check(h, nil).Violations)
}

// A call that nobody answered may have taken effect or not.
func TestUnansweredDeclarationMayHaveTakenEffect(t *testing.T) {
	for _, then := range []history.Answer{history.Done, history.NotFound} {
		h := run()
		h.Workload = "declarations"
		unanswered := declaration("a", history.Declare, "direct", 1, history.NoAnswer)
		unanswered.Done = 0
		h.Declarations = []history.Declaration{unanswered, declaration("b", history.Inspect, "", 9, then)}
		assert.Empty(t, Check(h, nil).Violations, then)
	}
}

// A node may lag behind what it has confirmed, but not for long.
func TestANodeMaySeeForAMomentWhatWasDeleted(t *testing.T) {
	for lag, want := range map[time.Duration][]Kind{250 * ms: nil, 1500 * ms: {NotLinearizable}} {
		h := using("declarations")
		late := h.Declarations[3] // the deletion
		late.Client, late.Call, late.At = "a", history.Inspect, late.Done+lag
		late.Done = late.At + ms
		h.Declarations = slices.Insert(h.Declarations, 4, late)
		assert.Equal(t, want, kinds(Check(h, nil)), lag)
	}
}

// RabbitMQ ignores whoever declares an exchange while it is being deleted, and does not say so.
func TestExchangeMayBeDeclaredInVainDuringItsDeletion(t *testing.T) {
	for name, c := range map[string]struct {
		of      history.Resource
		deleted time.Duration
		want    []Kind
	}{
		"during it":  {history.Exchange, 6, nil},
		"before it":  {history.Exchange, 2, []Kind{NotLinearizable}},
		"of a queue": {history.Queue, 6, []Kind{NotLinearizable}},
	} {
		h := run()
		h.Workload = "declarations"
		deletion := declaration("b", history.Delete, "", 1, history.Done)
		deletion.Done = c.deleted * time.Second
		h.Declarations = []history.Declaration{
			declaration("a", history.Declare, "direct", 0, history.Done), deletion,
			declaration("a", history.Declare, "fanout", 5, history.Done),
			declaration("a", history.Inspect, "", 9, history.NotFound),
		}
		for i := range h.Declarations {
			h.Declarations[i].Of = c.of
		}
		assert.Equal(t, c.want, kinds(Check(h, nil)), name)
	}
}

// A classic queue is gone with the node that it was on. Everything else that is declared is on all nodes.
func TestQueueMayBeGoneWithItsNode(t *testing.T) {
	for resource, want := range map[history.Resource][]Kind{
		history.Queue: nil, history.Exchange: {NotLinearizable}, history.Policy: {NotLinearizable},
	} {
		h := withFault(run(), "volume-lost")
		h.Workload = "declarations"
		h.Declarations = []history.Declaration{
			of(resource, declaration("a", history.Declare, "1", 1, history.Done)),
			of(resource, declaration("b", history.Inspect, "", 30, history.NotFound)),
		}
		assert.Equal(t, want, kinds(Check(h, nil)), resource)
	}
}

func TestUnknownWorkloadIsNotJudged(t *testing.T) {
	h := run()
	h.Workload = "of the future"
	assert.Equal(t, []Kind{Inconclusive}, kinds(Check(h, nil)))
}
