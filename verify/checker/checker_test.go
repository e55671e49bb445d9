package checker

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/history"
)

const ms = time.Millisecond

// healthyHistory returns a history without any violations. It has two paths (ways for clients to connect),
// each with one producer and one consumer. Each producer publishes a message every 100 ms for ten seconds,
// which is confirmed after 5 ms and delivered after 8 ms. The 200 messages alternate between the paths, and
// Deliveries[i] is the delivery of Publishes[i]. Each test breaks this history in one way.
func healthyHistory() history.History {
	h := history.History{
		Scenario: "test",
		Paths:    []string{history.LoadBalancer, history.AnyNode},
		Traffic:  history.Span{From: time.Second, To: 11 * time.Second},
		Drained:  true,
	}
	for i := range 100 {
		sentAt := time.Second + time.Duration(i)*100*ms
		for _, path := range h.Paths {
			id := fmt.Sprintf("%s-%d", path, i)
			h.Publishes = append(h.Publishes, history.Publish{
				ID: id, Producer: "to " + path, Path: path, At: sentAt, Done: sentAt + 5*ms, Outcome: history.Confirmed})
			h.Deliveries = append(h.Deliveries, history.Delivery{
				ID: id, Consumer: "from " + path, Path: path, At: sentAt + 8*ms})
		}
	}
	return h
}

// withFault adds a fault that is in effect from 4 s to 7 s.
func withFault(h history.History, name string) history.History {
	h.Faults = append(h.Faults, history.FaultWindow{
		Fault: name, Started: 3900 * ms, Injected: 4 * time.Second, Healing: 7 * time.Second, Healed: 7100 * ms})
	return h
}

// withOutage adds an outage on a path, or on all paths if path is "". The messages that would have been
// confirmed within the span get an unknown outcome, and are not delivered.
func withOutage(h history.History, path string, span history.Span) history.History {
	unconfirmedIDs := map[string]bool{}
	for i, p := range h.Publishes {
		if (path == "" || p.Path == path) && p.Done >= span.From && p.Done < span.To {
			h.Publishes[i].Outcome, h.Publishes[i].Done = history.Unknown, 0
			unconfirmedIDs[p.ID] = true
		}
	}
	var kept []history.Delivery
	for _, d := range h.Deliveries {
		if !unconfirmedIDs[d.ID] {
			kept = append(kept, d)
		}
	}
	h.Deliveries = kept
	return h
}

// kinds returns the kind of each violation in a result.
func kinds(result Result) []Kind {
	var kinds []Kind
	for _, violation := range result.Violations {
		kinds = append(kinds, violation.Kind)
	}
	return kinds
}

func TestFaultlessRunPasses(t *testing.T) {
	result := Check(healthyHistory(), nil)
	assert.True(t, result.Passed(), "%v", result.Violations)
	assert.Equal(t, 200, result.Attempted)
	// Delivered counts distinct messages,
	// and Deliveries counts every delivery.
	assert.Equal(t, 200, result.Confirmed)
	assert.Equal(t, 200, result.Delivered)
	assert.Equal(t, 200, result.Deliveries)
	for name, m := range map[string]Messages{"lost": result.Lost, "unexpected": result.Unexpected,
		"duplicated": result.Duplicated,
		"recovered":  result.Recovered, "reordered": result.Reordered} {
		assert.Zero(t, m.Count, name)
	}
	assert.Zero(t, result.Overall.Confirms.Downtime)
	assert.Equal(t, Latency{Median: 5 * ms, P95: 5 * ms, P99: 5 * ms, Max: 5 * ms},
		result.Overall.ConfirmLatency)
}

func TestConfirmedButNeverDeliveredIsLost(t *testing.T) {
	h := healthyHistory()
	lost := h.Deliveries[42] // Any message would do.
	h.Deliveries = append(h.Deliveries[:42:42], h.Deliveries[43:]...)
	result := Check(h, nil)
	require.Equal(t, []Kind{Lost}, kinds(result))
	assert.Equal(t, Messages{Count: 1, IDs: []string{lost.ID}}, result.Lost)
	assert.Equal(t, result.Lost, result.Violations[0].Messages, "the violation names the message")
}

func TestUnconfirmedAndUndeliveredIsNotLost(t *testing.T) {
	for _, outcome := range []history.Outcome{history.Unknown, history.Nacked, history.Returned,
		history.Unsent} {
		h := healthyHistory()
		h.Publishes[42].Outcome = outcome
		h.Deliveries = append(h.Deliveries[:42:42], h.Deliveries[43:]...)
		result := Check(h, nil)
		assert.True(t, result.Passed(), "%s: %v", outcome, result.Violations)
		assert.Equal(t, 199, result.Confirmed)
		assert.Equal(t, 1, result.Unknown+result.Nacked+result.Returned+result.Unsent)
		assert.Zero(t, result.Recovered.Count)
	}
}

func TestOutcomesAreCountedSeparately(t *testing.T) {
	h := healthyHistory()
	h.Publishes[0].Outcome = history.Nacked
	h.Publishes[1].Outcome = history.Returned
	h.Publishes[2].Outcome = history.Unknown
	h.Publishes[3].Outcome = history.Unsent
	h.Deliveries = h.Deliveries[4:]
	result := Check(h, nil)
	assert.Equal(t, []int{196, 1, 1, 1, 1},
		[]int{result.Confirmed, result.Nacked, result.Returned, result.Unknown, result.Unsent})
	assert.True(t, result.Passed())
}

func TestDeliveredButNeverPublishedIsUnexpected(t *testing.T) {
	h := healthyHistory()
	h.Deliveries = append(h.Deliveries,
		history.Delivery{ID: "never-published", Consumer: "c", Path: history.AnyNode, At: 5 * time.Second})
	result := Check(h, nil)
	require.Equal(t, []Kind{Unexpected}, kinds(result))
	assert.Equal(t, []string{"never-published"}, result.Violations[0].Messages.IDs)
}

func TestDeliveredButNeverSentIsUnexpected(t *testing.T) {
	h := healthyHistory()
	h.Publishes[9].Outcome = history.Unsent
	result := Check(h, nil)
	require.Equal(t, []Kind{Unexpected}, kinds(result))
	assert.Equal(t, []string{h.Publishes[9].ID}, result.Violations[0].Messages.IDs)
}

func TestDeliveredTwiceIsDuplicatedAndAllowed(t *testing.T) {
	h := healthyHistory()
	duplicate := h.Deliveries[7]
	duplicate.Redelivered = true
	h.Deliveries = append(h.Deliveries, duplicate, duplicate)
	result := Check(h, nil)
	assert.True(t, result.Passed())
	assert.Equal(t, Messages{Count: 1, IDs: []string{duplicate.ID}}, result.Duplicated,
		"a message counts once, however often it was delivered")
	assert.Equal(t, 200, result.Delivered)
	assert.Equal(t, 202, result.Deliveries)
}

func TestUnknownOutcomeButDeliveredIsRecovered(t *testing.T) {
	h := healthyHistory()
	h.Publishes[9].Outcome, h.Publishes[9].Done = history.Unknown, 0
	result := Check(h, nil)
	assert.True(t, result.Passed())
	assert.Equal(t, Messages{Count: 1, IDs: []string{h.Publishes[9].ID}}, result.Recovered)
}

func TestOvertakenMessageIsReordered(t *testing.T) {
	h := healthyHistory()
	// Swap two deliveries of messages from the same producer.
	h.Deliveries[20], h.Deliveries[22] = h.Deliveries[22], h.Deliveries[20]
	result := Check(h, nil)
	assert.True(t, result.Passed())
	assert.Equal(t, 1, result.Reordered.Count)

	h.Deliveries[22].Redelivered = true
	assert.Zero(t, Check(h, nil).Reordered.Count, "a redelivered message may arrive out of order")

	h.Deliveries[20].Redelivered, h.Deliveries[22].Redelivered = true, false
	assert.Equal(t, 1, Check(h, nil).Reordered.Count,
		"a message that a redelivered message overtakes still counts")
}

func TestDifferentConsumersDoNotReorder(t *testing.T) {
	h := healthyHistory()
	h.Deliveries[20], h.Deliveries[22] = h.Deliveries[22], h.Deliveries[20]
	h.Deliveries[22].Consumer = "another"
	assert.Zero(t, Check(h, nil).Reordered.Count)
}

func TestOnlyTheFirstMessagesAreListed(t *testing.T) {
	h := healthyHistory()
	h.Deliveries = nil
	result := Check(h, nil)
	assert.Equal(t, 200, result.Lost.Count)
	assert.Len(t, result.Lost.IDs, maxListedIDs)
	assert.Equal(t, h.Publishes[0].ID, result.Lost.IDs[0])
}

func TestRunWithoutConfirmsIsInconclusive(t *testing.T) {
	empty := history.History{Traffic: history.Span{To: time.Second}}
	assert.Equal(t, []Kind{Inconclusive}, kinds(Check(empty, nil)))

	unconfirmed := withOutage(healthyHistory(), "", history.Span{To: time.Hour})
	assert.Equal(t, []Kind{Inconclusive}, kinds(Check(unconfirmed, nil)))
}

// A path on which nothing was confirmed cannot reveal a lost message. That includes the history.Stored
// path, whose messages wait in a separate queue until the end of the run, although History.Paths does not
// list it.
func TestPathWithoutConfirmsIsInconclusive(t *testing.T) {
	silent := withOutage(healthyHistory(), history.LoadBalancer, history.Span{To: time.Hour})
	require.NotEmpty(t, pathsWithoutConfirms(silent))
	assert.Contains(t, kinds(Check(silent, nil)), Inconclusive)

	stored := healthyHistory()
	stored.Publishes = append(stored.Publishes,
		history.Publish{ID: "s/1", Path: history.Stored, Outcome: history.Unknown})
	result := Check(stored, nil)
	require.Equal(t, []Kind{Inconclusive}, kinds(result))
	assert.Contains(t, result.Violations[0].Text, history.Stored)

	stored.Publishes[len(stored.Publishes)-1].Outcome = history.Confirmed
	stored.Deliveries = append(stored.Deliveries, history.Delivery{ID: "s/1"})
	assert.Empty(t, kinds(Check(stored, nil)))
}

func TestUndrainedRunIsInconclusive(t *testing.T) {
	h := healthyHistory()
	// The run ended before the consumers had emptied the queue.
	h.Drained = false
	h.Deliveries = h.Deliveries[:100]
	result := Check(h, nil)
	assert.Equal(t, []Kind{Inconclusive}, kinds(result))
	assert.Zero(t, result.Lost.Count)
}

func TestOutageIsMeasuredPerPathAndOverall(t *testing.T) {
	outage := history.Span{From: 4 * time.Second, To: 6 * time.Second}
	result := Check(withOutage(healthyHistory(), history.LoadBalancer, outage), nil)
	assert.Zero(t, result.Overall.Confirms.Outages, "the other path kept working")
	require.Len(t, result.Paths[0].Confirms.Outages, 1)
	// The outage runs from the last confirm before it (3.905 s) to the first confirm after it (6.005 s).
	assert.Equal(t, history.Span{From: 3905 * ms, To: 6005 * ms}, result.Paths[0].Confirms.Longest)
	assert.Equal(t, 2100*ms, result.Paths[0].Confirms.Downtime)
	assert.Equal(t, history.Span{From: 3908 * ms, To: 6008 * ms}, result.Paths[0].Deliveries.Longest)
	assert.Empty(t, result.Paths[1].Confirms.Outages)

	result = Check(withOutage(healthyHistory(), "", outage), nil)
	assert.Equal(t, 2100*ms, result.Overall.Confirms.Longest.Length())
}

// The queue of the history.Stored path can keep confirming messages while the main queue has no leader.
// Those confirms must not shorten the measured outage.
func TestStoredMessagesDoNotHideAnOutage(t *testing.T) {
	h := withOutage(healthyHistory(), "", history.Span{From: 4 * time.Second, To: 6 * time.Second})
	for offset := h.Traffic.From; offset < h.Traffic.To; offset += 100 * ms {
		id := "stored at " + offset.String()
		h.Publishes = append(h.Publishes, history.Publish{
			ID: id, Path: history.Stored, At: offset, Done: offset + 50*ms, Outcome: history.Confirmed})
		h.Deliveries = append(h.Deliveries, history.Delivery{ID: id, Path: history.Stored, At: 12 * time.Second})
	}
	result := Check(h, nil)
	assert.True(t, result.Passed(), "%v", result.Violations)
	assert.Equal(t, 2100*ms, result.Overall.Confirms.Longest.Length())
	assert.Equal(t, 200, result.Overall.Attempted, "stored messages are not counted")
}

func TestOutageAtStartAndEndCounts(t *testing.T) {
	result := Check(withOutage(healthyHistory(), "", history.Span{To: 3 * time.Second}), nil)
	assert.Equal(t, history.Span{From: time.Second, To: 3005 * ms}, result.Overall.Confirms.Longest)

	result = Check(withOutage(healthyHistory(), "", history.Span{From: 8 * time.Second, To: time.Hour}), nil)
	assert.Equal(t, history.Span{From: 7905 * ms, To: 11 * time.Second}, result.Overall.Confirms.Longest)
}

func TestPathWithoutAnyConfirmIsDownAllTheTime(t *testing.T) {
	result := Check(withOutage(healthyHistory(), history.LoadBalancer, history.Span{To: time.Hour}), nil)
	assert.Equal(t, 10*time.Second, result.Paths[0].Confirms.Downtime)
	assert.Zero(t, result.Paths[0].Confirms.Count)
}

func TestEventsOutsideTrafficAreIgnored(t *testing.T) {
	// Only the event at 2 s is within the traffic period. It divides the period into two outages of one
	// second.
	a := measureAvailability(gaps([]time.Duration{0, 2 * time.Second, 20 * time.Second},
		history.Span{From: time.Second, To: 3 * time.Second}))
	assert.Equal(t, 1, a.Count)
	assert.Equal(t, 2*time.Second, a.Downtime)
}

func TestPercentilesAreDurationsThatOccurred(t *testing.T) {
	var durations []time.Duration
	for i := 100; i > 0; i-- {
		durations = append(durations, time.Duration(i)*ms)
	}
	assert.Equal(t, Latency{Median: 50 * ms, P95: 95 * ms, P99: 99 * ms, Max: 100 * ms}, Percentiles(durations))
	assert.Equal(t, Latency{Median: ms, P95: ms, P99: ms, Max: ms}, Percentiles([]time.Duration{ms}))
	assert.Zero(t, Percentiles(nil))
}

func TestConfirmWithoutQuorumIsAViolation(t *testing.T) {
	expectations := map[string]Expectation{"quorum lost": {NoConfirms: true}}

	withoutConfirms := withOutage(withFault(healthyHistory(), "quorum lost"), "",
		history.Span{From: 4 * time.Second, To: 7 * time.Second})
	assert.Empty(t, Check(withoutConfirms, expectations).Violations)

	withConfirms := withFault(healthyHistory(), "quorum lost")
	result := Check(withConfirms, expectations)
	require.Equal(t, []Kind{ConfirmedWithoutQuorum}, kinds(result))
	assert.Equal(t, 40, result.Violations[0].Messages.Count,
		"two paths, from 5 s (after the grace period) to 7 s")
	assert.Equal(t, "load balancer-40", result.Violations[0].Messages.IDs[0])
}

func TestConfirmWithinGraceIsAllowed(t *testing.T) {
	h := withOutage(withFault(healthyHistory(), "quorum lost"), "",
		history.Span{From: 4900 * ms, To: 7 * time.Second})
	assert.Empty(t, Check(h, map[string]Expectation{"quorum lost": {NoConfirms: true}}).Violations)
	result := Check(h, map[string]Expectation{"quorum lost": {NoConfirms: true, Grace: 500 * ms}})
	assert.Equal(t, []Kind{ConfirmedWithoutQuorum}, kinds(result))
}

func TestFaultShorterThanTheGracePeriodIsInconclusive(t *testing.T) {
	h := withFault(healthyHistory(), "quorum lost")
	result := Check(h, map[string]Expectation{"quorum lost": {NoConfirms: true, Grace: 3 * time.Second}})
	assert.Equal(t, []Kind{Inconclusive}, kinds(result))
}

func TestOutageBeyondTheBoundIsAViolation(t *testing.T) {
	h := withOutage(withFault(healthyHistory(), "leader killed"), history.LoadBalancer,
		history.Span{From: 4 * time.Second, To: 5 * time.Second})
	// withLimit limits the outage through the load balancer to d. The key "" limits the outage of all paths
	// together, and that limit is met because the other path keeps working.
	withLimit := func(d time.Duration) map[string]Expectation {
		return map[string]Expectation{"leader killed": {MaxOutage: map[string]time.Duration{history.LoadBalancer: d,
			"": 200 * ms}}}
	}
	assert.Empty(t, Check(h, withLimit(1200*ms)).Violations)
	result := Check(h, withLimit(time.Second))
	require.Equal(t, []Kind{OutageTooLong}, kinds(result))
	assert.Contains(t, result.Violations[0].Text, "load balancer for 1.1s; the limit is 1s")
}

func TestSlowOnsetIsReportedButNotLimited(t *testing.T) {
	// check evaluates a history in which the injection starts at 1.5 s and takes effect at 4 s. The outage
	// starts in between, at 2 s, and lasts until the given time.
	check := func(until time.Duration, e Expectation) Result {
		h := withFault(healthyHistory(), "out of memory")
		h.Faults[0].Started = 1500 * ms
		h = withOutage(h, "", history.Span{From: 2 * time.Second, To: until})
		return Check(h, map[string]Expectation{"out of memory": e})
	}
	e := Expectation{MaxOutage: map[string]time.Duration{"": time.Second}}
	// The outage lasts from the confirm at 1.905 s to the one at 4.505 s. With a slow onset, only the part
	// after 4 s counts against the limit.
	assert.Equal(t, []Kind{OutageTooLong}, kinds(check(4500*ms, e)))
	result := check(4500*ms, e.WithSlowOnset())
	assert.Empty(t, result.Violations)
	assert.Equal(t, 2600*ms, result.Faults[0].Confirms[""], "the result still contains the whole outage")
	assert.Equal(t, []Kind{OutageTooLong}, kinds(check(5500*ms, e.WithSlowOnset())))
}

// If consumers receive nothing until the run is over, that is an outage, even though no message is lost.
func TestDeliveryOutageIsAViolation(t *testing.T) {
	expectations := map[string]Expectation{"killed": {MaxOutage: map[string]time.Duration{
		"": time.Second, history.AnyNode: time.Second,
	}}}
	// checkDeliveryOutage pauses the deliveries on a path for the given length, starting at 4 s. The affected
	// messages are delivered after the traffic has ended.
	checkDeliveryOutage := func(path string, length time.Duration) []Kind {
		h := withFault(healthyHistory(), "killed")
		for i, d := range h.Deliveries {
			if (path == "" || d.Path == path) && d.At > 4*time.Second && d.At < 4*time.Second+length {
				h.Deliveries[i].At = 12 * time.Second
			}
		}
		return kinds(Check(h, expectations))
	}
	assert.Empty(t, checkDeliveryOutage("", 1500*ms), "deliveries may pause for twice as long as confirms")
	assert.Equal(t, []Kind{OutageTooLong}, checkDeliveryOutage(history.AnyNode, time.Hour))
	assert.Equal(t, []Kind{OutageTooLong, OutageTooLong}, checkDeliveryOutage("", time.Hour))

	// With a single active consumer, the consumers on the other paths receive nothing.
	h := withFault(workloadHistory("single-active-consumer"), "killed")
	require.NotEqual(t, history.AnyNode, h.Deliveries[0].Path)
	assert.Empty(t, Check(h, expectations).Violations)
}

// In the dead-letters workload, consumers reject every message, and other consumers then read it from the
// dead-letter queue. A rejection must not count as a delivery, or it would hide an outage of that queue.
func TestRejectedMessagesDoNotHideAnOutage(t *testing.T) {
	h := withFault(healthyHistory(), "killed")
	for i, d := range h.Deliveries {
		rejected := d
		rejected.Unfinished = true
		h.Deliveries = append(h.Deliveries, rejected)
		if d.At > 4*time.Second && d.At < 7*time.Second {
			h.Deliveries[i].At = 12 * time.Second
		}
	}
	assert.Equal(t, []Kind{OutageTooLong}, kinds(Check(h, map[string]Expectation{
		"killed": {MaxOutage: map[string]time.Duration{"": time.Second}}})))
}

// RabbitMQ stops dead-lettering for several minutes after the dead-letter queue has rejected some messages.
// The dead-letters workload therefore allows a pause in deliveries that fails the quorum workload.
func TestDeadLettersMayBeLate(t *testing.T) {
	expectations := map[string]Expectation{"killed": {MaxOutage: map[string]time.Duration{"": time.Second}}}
	for workload, want := range map[string][]Kind{"dead-letters": nil, "quorum": {OutageTooLong}} {
		h := withFault(workloadHistory(workload), "killed")
		for i, d := range h.Deliveries {
			if d.At > 4*time.Second {
				h.Deliveries[i].At = 12 * time.Second
			}
		}
		assert.Equal(t, want, kinds(Check(h, expectations)), workload)
	}
}

func TestOutageIsAttributedToTheRightFault(t *testing.T) {
	h := withFault(healthyHistory(), "first")
	h.Faults = append(h.Faults, history.FaultWindow{
		Fault: "second", Started: 8 * time.Second, Injected: 8100 * ms, Healing: 9 * time.Second,
		Healed: 9100 * ms})
	h = withOutage(h, "", history.Span{From: 8500 * ms, To: 9500 * ms})
	result := Check(h, nil)
	require.Len(t, result.Faults, 2)
	// The first fault sees only the normal 100 ms between confirms. The second sees the gap from 8.405 s to
	// 9.505 s.
	assert.Equal(t, 100*ms, result.Faults[0].Confirms[""])
	assert.Equal(t, 1100*ms, result.Faults[1].Confirms[""])
}

// The expectation of a single fault does not apply when several faults overlap.
func TestExpectationsAreIgnoredForOverlappingFaults(t *testing.T) {
	h := withOutage(withFault(healthyHistory(), "packets-dropped"), "",
		history.Span{From: 4 * time.Second, To: 6 * time.Second})
	expectations := map[string]Expectation{
		"packets-dropped": {MaxOutage: map[string]time.Duration{"": time.Second}},
	}
	require.Equal(t, []Kind{OutageTooLong}, kinds(Check(h, expectations)))
	h.Overlapping = true
	assert.Empty(t, Check(h, expectations).Violations)
}

func TestFaultLeftInTheClusterIsAViolation(t *testing.T) {
	h := withFault(healthyHistory(), "pair cut")
	h.Faults[0].Healed = 0
	result := Check(h, nil)
	require.Equal(t, []Kind{NotHealed}, kinds(result))
	assert.Contains(t, result.Violations[0].Text, "pair cut")
}

func TestExpectationString(t *testing.T) {
	assert.Equal(t, "No confirmed message is lost and every delivered message was actually sent.",
		Guarantee{}.Describe(Expectation{}))
	e := Expectation{NoConfirms: true,
		MaxOutage: map[string]time.Duration{history.LoadBalancer: 600 * ms, "": time.Second}}
	assert.Contains(t, e.String(), "No message is confirmed while the fault is in effect (confirms already "+
		"in transit may arrive for up to 1s)")
	assert.Contains(t, e.String(), "Through the load balancer, confirms pause for no longer than 600ms. "+
		"Deliveries may pause for twice as long.")
	assert.Contains(t, e.String(), "Through all paths together, confirms pause for no longer than 1s.")
}
