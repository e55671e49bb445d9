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

// workloadHistory returns a history of the given workload that has no violations, and contains everything
// that the workload's checks need.
func workloadHistory(workload string) history.History {
	h := healthyHistory()
	h.Workload = workload
	switch workload {
	case "stream": // Every consumer receives every message.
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
	case "delayed-retry": // Every message fails once, and is redelivered after RetryDelay.
		for i, d := range h.Deliveries {
			h.Deliveries[i].Unfinished = true
			d.At, d.Failures, d.Redelivered = d.At+RetryDelay, 1, true
			h.Deliveries = append(h.Deliveries, d)
		}
	case "declarations":
		// Calls 0 to 4 are on an exchange, 5 to 7 on a queue, and 8 to 10 on a policy. Tests refer to them by
		// index. For a queue or a policy, the "type" is its maximum length.
		h.Declarations = []history.Declaration{
			declaration("a", history.Declare, "direct", 1, history.Done),
			declaration("b", history.Inspect, "", 4, history.Done),
			declaration("a", history.Declare, "fanout", 7, history.Inequivalent),
			declaration("b", history.Delete, "", 10, history.Done),
			declaration("a", history.Inspect, "", 13, history.NotFound),

			onResource(history.Queue, declaration("a", history.Declare, "1", 1, history.Done)),
			onResource(history.Queue, declaration("b", history.Declare, "2", 4, history.Inequivalent)),
			onResource(history.Queue, declaration("b", history.Inspect, "", 7, history.Done)),

			onResource(history.Policy, declaration("a", history.Declare, "1", 1, history.Done)),
			onResource(history.Policy, declaration("b", history.Declare, "2", 4, history.Done)),
			onResource(history.Policy, declaration("a", history.Inspect, "2", 7, history.Done)),
		}
	}
	return h
}

// declaration returns a call on an exchange that starts at the given second and takes one second. The
// answer history.Done means success, and history.Inequivalent means that the exchange exists with another
// type.
func declaration(client string, call history.Call, exchangeType string, second int, answer history.Response,
) history.Declaration {
	began := time.Duration(second) * time.Second
	return history.Declaration{Client: client, Name: "x", Call: call, Type: exchangeType, At: began,
		Done: began + time.Second, Response: answer}
}

// onResource returns a copy of a call that applies to another kind of resource.
func onResource(resource history.Resource, d history.Declaration) history.Declaration {
	d.Resource, d.Name = resource, string(resource)
	return d
}

// addBacklog adds 40 stored messages, which wait in a separate queue and are consumed all at once after the
// traffic has ended. One in four has a priority. If prioritized is true, the messages with a priority are
// delivered first.
func addBacklog(h history.History, prioritized bool) history.History {
	var front, back []history.Delivery
	for i := range 40 {
		p := history.Publish{ID: fmt.Sprint("stored-", i), Producer: "s", Path: history.Stored,
			At: time.Second, Done: 2 * time.Second, Outcome: history.Confirmed}
		d := history.Delivery{ID: p.ID, Consumer: "c", Path: history.Stored, At: 12 * time.Second}
		if i%4 == 0 {
			p.Priority = 9
		}
		h.Publishes = append(h.Publishes, p)
		if prioritized && hasPriority(p) {
			front = append(front, d)
		} else {
			back = append(back, d)
		}
	}
	h.Deliveries = append(append(h.Deliveries, front...), back...)
	return h
}

// For each workload, there must be a history that the checker rejects. Otherwise its checks could be
// vacuous.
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
	// A mutation breaks a valid history, so that the checker must report one violation of the given kind.
	type mutation struct {
		name  string
		apply func(*history.History)
		kind  Kind
	}
	mutations := map[string][]mutation{
		"quorum": {{"lost", lose, Lost}},
		"classic": {{"lost without a fault", lose, Lost}, {"never published", func(h *history.History) {
			h.Deliveries = append(h.Deliveries, history.Delivery{ID: "never-published"})
		}, Unexpected}},
		"stream": {
			{"lost", lose, Lost},
			{"skipped by one consumer", func(h *history.History) { h.Deliveries = h.Deliveries[1:] }, Lost},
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
		"dead-letters": {{"rejected and never dead-lettered", func(h *history.History) {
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
			{"out of order", func(h *history.History) {
				h.Deliveries[0].ID, h.Deliveries[2].ID = h.Deliveries[2].ID, h.Deliveries[0].ID
			}, OutOfOrder},
		},
		"priorities": {
			{"priorities ignored", func(h *history.History) {
				*h = addBacklog(healthyHistory(), false)
				h.Workload = "priorities"
			}, OutOfOrder},
			{"no message with a priority", func(h *history.History) {
				*h = healthyHistory()
				h.Workload = "priorities"
			}, Inconclusive},
		},
		"delayed-retry": {
			{"retried too soon", func(h *history.History) {
				h.Deliveries[len(h.Deliveries)-1].At -= 500 * ms
			}, RetriedTooSoon},
			{"never retried", func(h *history.History) { h.Deliveries = h.Deliveries[:len(h.Deliveries)-1] }, Lost},
		},
		"hanging-consumers": {{"never finished", func(h *history.History) { h.Deliveries[5].Unfinished = true },
			Lost}},
		"overflow":    {{"lost", lose, Lost}},
		"many-queues": {{"lost", lose, Lost}},
		"declarations": {
			{"still there long after it was deleted", func(h *history.History) {
				h.Declarations[4].Response = history.Done
			}, NotLinearizable},
			{"an exchange with two types", func(h *history.History) { h.Declarations[2].Response = history.Done },
				NotLinearizable},
			{"a queue with two types", func(h *history.History) {
				h.Declarations[6].Response = history.Done
			}, NotLinearizable},
			{"a queue that disappeared without a fault", func(h *history.History) {
				h.Declarations[7].Response = history.NotFound
			}, NotLinearizable},
			{"a stale read of an overwritten policy", func(h *history.History) {
				h.Declarations[10].Type = "1"
			}, NotLinearizable},
			{"no responses", func(h *history.History) { h.Declarations = nil }, Inconclusive},
		},
	}
	for _, g := range guarantees {
		t.Run(g.Workload, func(t *testing.T) {
			require.Empty(t, Check(workloadHistory(g.Workload), nil).Violations)
			require.NotEmpty(t, mutations[g.Workload])
			for _, m := range mutations[g.Workload] {
				h := workloadHistory(g.Workload)
				m.apply(&h)
				assert.Equal(t, []Kind{m.kind}, kinds(Check(h, nil)), m.name)
			}
		})
	}
}

// A classic queue may lose the messages that it contained during a fault, and has no outage limits.
func TestClassicQueueMayLoseMessagesDuringAFault(t *testing.T) {
	// The history cannot meet this outage limit, because its confirms are 100 ms apart.
	strict := map[string]Expectation{"killed": {MaxOutage: map[string]time.Duration{"": ms}}}
	h := withFault(workloadHistory("classic"), "killed")
	// Lose the first 50 messages, which were published before the fault.
	h.Deliveries = h.Deliveries[50:]
	result := Check(h, strict)
	assert.Empty(t, result.Violations)
	assert.Equal(t, 50, result.Lost.Count, "allowed losses are still counted")

	h.Workload = "quorum"
	assert.Equal(t, []Kind{Lost, OutageTooLong}, kinds(Check(h, strict)))

	h = withFault(workloadHistory("classic"), "killed")
	// Lose the last 50 messages, which were published after the fault was healed.
	h.Deliveries = h.Deliveries[:150]
	assert.Equal(t, []Kind{Lost}, kinds(Check(h, strict)), "messages published after the fault must not be lost")
}

// Streams confirm messages without syncing them. If a majority of the nodes lose power, the end of a stream
// may be lost.
func TestStreamMayLoseUnsyncedMessages(t *testing.T) {
	expectations := map[string]Expectation{"all-nodes-power-lost": {UnsyncedLost: true}}
	// checkWithLosses removes all deliveries between 3 s and 8 s, around the fault. The consumer on the
	// AnyNode path also misses all later messages.
	checkWithLosses := func(workload, fault string) []Kind {
		h := withFault(workloadHistory(workload), fault)
		h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool {
			return d.At > 3*time.Second && (d.At < 8*time.Second || d.Path == history.AnyNode)
		})
		return kinds(Check(h, expectations))
	}
	assert.Empty(t, checkWithLosses("stream", "all-nodes-power-lost"))
	assert.Contains(t, checkWithLosses("stream", "leader-killed"), Lost)
	assert.Contains(t, checkWithLosses("quorum", "all-nodes-power-lost"), Lost)

	// The last stored message may be lost too, but only if it was published before the fault was healed.
	h := addBacklog(withFault(workloadHistory("stream"), "all-nodes-power-lost"), false)
	last := &h.Publishes[len(h.Publishes)-1]
	h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool { return d.ID == last.ID })
	assert.Empty(t, Check(h, expectations).Violations)
	last.At = 8 * time.Second
	assert.Equal(t, []Kind{Lost}, kinds(Check(h, expectations)),
		"the message was published after the fault was healed")
}

// A power failure only truncates the end of a stream. An earlier gap is a violation, whether it affects all
// consumers or only one.
func TestPowerLossDoesNotExplainEarlierLoss(t *testing.T) {
	expectations := map[string]Expectation{"all-nodes-power-lost": {UnsyncedLost: true}}
	for name, onlyOneConsumer := range map[string]bool{"all consumers": false, "one consumer": true} {
		h := addBacklog(withFault(workloadHistory("stream"), "all-nodes-power-lost"), false)
		i := slices.IndexFunc(h.Publishes, func(p history.Publish) bool { return p.At == 2*time.Second })
		lostID := h.Publishes[i].ID
		h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool {
			return d.ID == lostID && (!onlyOneConsumer || d.Path == history.AnyNode)
		})
		result := Check(h, expectations)
		require.Equal(t, []Kind{Lost}, kinds(result), name)
		assert.Equal(t, []string{lostID}, result.Violations[0].Messages.IDs, name)

		// The loss is allowed if all later messages are lost too.
		h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool {
			return d.Path != history.Stored && d.At > 2*time.Second && d.At < 8*time.Second
		})
		assert.Empty(t, Check(h, expectations).Violations, name)
	}

	h := addBacklog(withFault(workloadHistory("stream"), "all-nodes-power-lost"), false)
	lostStoredID := h.Publishes[len(h.Publishes)-2].ID
	h.Deliveries = slices.DeleteFunc(h.Deliveries, func(d history.Delivery) bool { return d.ID == lostStoredID })
	assert.Equal(t, []Kind{Lost}, kinds(Check(h, expectations)), "a later stored message survived")
}

// A classic queue must not lose messages during a fault that spares its node, such as killing the load
// balancer or another node. The queue of stored messages may be on that other node, so it must keep its
// messages only if all nodes are spared.
func TestClassicQueueKeepsMessagesWhileItsNodeIsSpared(t *testing.T) {
	// flowing is the expected result of losing a message from the main queue, and stored that of losing a
	// stored message.
	for spared, want := range map[Spared]struct{ flowing, stored []Kind }{
		"":        {nil, nil},
		QueueNode: {[]Kind{Lost}, nil},
		AllNodes:  {[]Kind{Lost}, []Kind{Lost}},
	} {
		expectations := map[string]Expectation{"broken": Expectation{}.Sparing(spared)}
		h := withFault(workloadHistory("classic"), "broken")
		h.Deliveries = h.Deliveries[1:]
		assert.Equal(t, want.flowing, kinds(Check(h, expectations)), "%q", spared)

		h.Overlapping = true
		assert.Empty(t, Check(h, expectations).Violations, "%q: Spares does not apply to overlapping faults",
			spared)

		h = addBacklog(withFault(workloadHistory("classic"), "broken"), false)
		h.Deliveries = h.Deliveries[:len(h.Deliveries)-1]
		assert.Equal(t, want.stored, kinds(Check(h, expectations)), "%q", spared)
	}
}

// A fault that does nothing to the cluster does not explain any loss.
func TestClassicQueueLosesNothingWithoutAFault(t *testing.T) {
	for _, faultName := range []string{"baseline", "no-fault"} {
		h := withFault(workloadHistory("classic"), faultName)
		h.Deliveries = h.Deliveries[50:]
		assert.Equal(t, []Kind{Lost}, kinds(Check(h, nil)), faultName)
	}
}

// If a message is published twice, each copy fails and is retried on its own schedule.
func TestDuplicatesAreRetriedIndependently(t *testing.T) {
	h := workloadHistory("delayed-retry")
	// A second copy of the first message fails 400 ms after the first copy. The retry of the first copy comes
	// too soon after that failure, but must be measured from the first copy's own failure.
	secondCopy := h.Deliveries[0]
	secondCopy.At += 400 * ms
	n := len(h.Publishes) // The retry of the first message is delivery number n.
	require.Equal(t, secondCopy.ID, h.Deliveries[n].ID)
	h.Deliveries = slices.Insert(h.Deliveries, n, secondCopy)
	assert.Empty(t, Check(h, nil).Violations)
	h.Deliveries[n+1].At -= ms
	assert.Equal(t, []Kind{RetriedTooSoon}, kinds(Check(h, nil)))
}

// A connection can be lost while a message is in transit to its consumer. That counts as a failed attempt,
// although no consumer observed it.
func TestUnobservedFailureIsNotChecked(t *testing.T) {
	h := workloadHistory("delayed-retry")
	n := len(h.Publishes)
	// Add an early retry of the first message, for which the history contains no matching failure.
	retry := h.Deliveries[n]
	retry.At -= 400 * ms
	h.Deliveries = slices.Insert(h.Deliveries, n, retry)
	assert.Empty(t, Check(h, nil).Violations)
}

// When the active consumer loses its connection, another takes over, and both may briefly handle messages.
func TestActiveConsumerIsReplaced(t *testing.T) {
	h := workloadHistory("single-active-consumer")
	// The second half of the messages, from 6 s on, goes to consumer b.
	for i := range h.Deliveries[100:] {
		h.Deliveries[100+i].Consumer = "from b"
	}
	assert.Equal(t, []Kind{TwoActiveConsumers}, kinds(Check(h, nil)), "there was no disconnect or fault")
	// Consumer a loses its connection, which an event of the kind history.Client records. It then handles one
	// more message after b has taken over.
	h.Events = []history.Event{{At: 5 * time.Second, Kind: history.Client, Subject: "from a"}}
	h.Deliveries[101].Consumer = "from a"
	assert.Empty(t, Check(h, nil).Violations)

	h.Events[0].At = 3 * time.Second
	assert.Equal(t, []Kind{TwoActiveConsumers}, kinds(Check(h, nil)),
		"the first consumer still received messages after its connection changed")
	h.Events = nil
	assert.Empty(t, Check(withFault(h, "killed"), nil).Violations, "a fault was in effect")
	h = withFault(h, "killed")
	h.Faults[0].Healing, h.Faults[0].Healed = 4100*ms, 4200*ms
	assert.Equal(t, []Kind{TwoActiveConsumers}, kinds(Check(h, nil)), "the fault had already been healed")
}

// A stream consumer may receive some messages again after it reconnects. All consumers receive both copies
// of a message that was published twice.
func TestStreamConsumersMayRepeatSomeMessages(t *testing.T) {
	allPublishedTwice := workloadHistory("stream")
	allPublishedTwice.Deliveries = append(allPublishedTwice.Deliveries, allPublishedTwice.Deliveries...)
	assert.Empty(t, Check(allPublishedTwice, nil).Violations)

	h := workloadHistory("stream")
	h.Deliveries = append(h.Deliveries, h.Deliveries[0], h.Deliveries[2])
	assert.Equal(t, []Kind{OffsetLost}, kinds(Check(h, nil)), "there was no disconnect or fault")
	h.Events = []history.Event{{At: 5 * time.Second, Kind: history.Client, Subject: h.Deliveries[0].Consumer}}
	assert.Empty(t, Check(h, nil).Violations)
}

// A call without a response may or may not have taken effect.
func TestUnansweredDeclarationMayHaveTakenEffect(t *testing.T) {
	for _, laterAnswer := range []history.Response{history.Done, history.NotFound} {
		h := healthyHistory()
		h.Workload = "declarations"
		unanswered := declaration("a", history.Declare, "direct", 1, history.NoResponse)
		unanswered.Done = 0
		h.Declarations = []history.Declaration{unanswered, declaration("b", history.Inspect, "", 9, laterAnswer)}
		assert.Empty(t, Check(h, nil).Violations, laterAnswer)
	}
}

// A node's view may lag behind the changes that it has confirmed, but not for long.
func TestDeletedExchangeMayStayVisibleBriefly(t *testing.T) {
	for lag, want := range map[time.Duration][]Kind{250 * ms: nil, 1500 * ms: {NotLinearizable}} {
		h := workloadHistory("declarations")
		// Inspect the exchange shortly after the deletion (call 3) has finished, and find that it still exists.
		staleRead := h.Declarations[3]
		staleRead.Client = "a"
		staleRead.Call = history.Inspect
		staleRead.At = staleRead.Done + lag
		staleRead.Done = staleRead.At + ms
		h.Declarations = slices.Insert(h.Declarations, 4, staleRead)
		assert.Equal(t, want, kinds(Check(h, nil)), lag)
	}
}

// RabbitMQ silently ignores the declaration of an exchange that is being deleted.
func TestDeclarationMayBeIgnoredWhileExchangeIsDeleted(t *testing.T) {
	for name, c := range map[string]struct {
		resource history.Resource
		// deletionEnd is the second at which the deletion finishes. It starts at 1 s, and the declaration that
		// may be ignored starts at 5 s.
		deletionEnd time.Duration
		want        []Kind
	}{
		"declared during the deletion":   {history.Exchange, 6, nil},
		"declared after the deletion":    {history.Exchange, 2, []Kind{NotLinearizable}},
		"a queue instead of an exchange": {history.Queue, 6, []Kind{NotLinearizable}},
	} {
		h := healthyHistory()
		h.Workload = "declarations"
		deletion := declaration("b", history.Delete, "", 1, history.Done)
		deletion.Done = c.deletionEnd * time.Second
		h.Declarations = []history.Declaration{
			declaration("a", history.Declare, "direct", 0, history.Done), deletion,
			declaration("a", history.Declare, "fanout", 5, history.Done),
			declaration("a", history.Inspect, "", 9, history.NotFound),
		}
		for i := range h.Declarations {
			h.Declarations[i].Resource = c.resource
		}
		assert.Equal(t, c.want, kinds(Check(h, nil)), name)
	}
}

// A classic queue disappears with its node. Exchanges and policies are stored on all nodes.
func TestQueueMayDisappearWithItsNode(t *testing.T) {
	for resource, want := range map[history.Resource][]Kind{
		history.Queue: nil, history.Exchange: {NotLinearizable}, history.Policy: {NotLinearizable},
	} {
		h := withFault(healthyHistory(), "volume-lost")
		h.Workload = "declarations"
		h.Declarations = []history.Declaration{
			onResource(resource, declaration("a", history.Declare, "1", 1, history.Done)),
			onResource(resource, declaration("b", history.Inspect, "", 30, history.NotFound)),
		}
		assert.Equal(t, want, kinds(Check(h, nil)), resource)
	}
}

func TestUnknownWorkloadIsInconclusive(t *testing.T) {
	h := healthyHistory()
	h.Workload = "from-a-newer-version"
	assert.Equal(t, []Kind{Inconclusive}, kinds(Check(h, nil)))
}
