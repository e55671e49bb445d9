package checker

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"warren/internal/english"
	"warren/verify/history"
)

// applicationsBackWithin is how long a client of the applications may stay unserved in a healthy cluster. A
// declaration that began during the fault can take 30 s to fail, which is the metadata store's timeout.
const applicationsBackWithin = 45 * time.Second

// maxListedClients is the maximum number of clients that a sentence names.
const maxListedClients = 4

// ApplicationLimit returns how long a healthy cluster may leave a client of the applications unserved, on a
// machine of the given speed.
func ApplicationLimit(speed history.Speed) time.Duration {
	return ScaleLimit(applicationsBackWithin, speed)
}

// ApplicationResult describes the pauses of one client of the applications.
type ApplicationResult struct {
	history.Application
	// Served is how often the client was served, and LongestPause is the longest time in between.
	Served       int          `json:"served"`
	LongestPause history.Span `json:"longestPause"`
}

// applicationGaps contains the gaps in the service of one client.
type applicationGaps struct {
	history.Application
	gaps []history.Span
}

// findApplicationGaps returns the gaps of the clients that were served before the first fault. The other
// clients, which the cluster refuses in any case, reveal nothing about a fault, and are returned as unserved.
func findApplicationGaps(h history.History) (served []applicationGaps, unserved []string) {
	moments := map[string][]time.Duration{}
	for _, s := range h.Services {
		moments[s.Application] = append(moments[s.Application], s.At)
	}
	for _, a := range h.Applications {
		own := moments[a.Name]
		if len(own) == 0 || len(h.Faults) > 0 && own[0] > h.Faults[0].Started {
			unserved = append(unserved, a.Name)
			continue
		}
		served = append(served, applicationGaps{a, gaps(own, h.Traffic)})
	}
	return served, unserved
}

// checkApplications adds the pauses of the applications to the result, with their violations.
func checkApplications(result *Result, h history.History, expectations map[string]Expectation) {
	clients, unserved := findApplicationGaps(h)
	if len(unserved) > 0 {
		result.addUnchecked(fmt.Sprintf("Availability was not checked for clients that were not served before "+
			"the fault: %s.", describeClients(h, unserved, h.End())))
	}
	for _, c := range clients {
		service := measureAvailability(c.gaps)
		result.Applications = append(result.Applications,
			ApplicationResult{Application: c.Application, Served: service.Count, LongestPause: service.Longest})
	}
	for _, f := range h.Faults {
		if e := expectations[f.Fault].ScaledTo(h.Speed); e.ServesApplications {
			result.Violations = append(result.Violations,
				checkServedInTime(h, clients, f, e.MaxOutage[history.LoadBalancer])...)
		}
		if h.Drained {
			result.Violations = append(result.Violations, checkServedAgain(h, clients, f)...)
		}
	}
}

// checkServedInTime limits the pauses of the clients of the load balancer. The other clients cannot leave
// their node.
func checkServedInTime(
	h history.History, clients []applicationGaps, f history.FaultWindow, limit time.Duration,
) []Violation {
	var late []string
	var longest time.Duration
	for _, c := range clients {
		pause := longestOverlapping(c.gaps, attributedSpan(h, f))
		if c.Path == history.LoadBalancer && pause > limit {
			late = append(late, c.Name)
			longest = max(longest, pause)
		}
	}
	if len(late) == 0 {
		return nil
	}
	return []Violation{{Kind: OutageTooLong, Text: fmt.Sprintf(
		"During %q, applications with temporary queues were not served for up to %s; the limit is %s: %s.",
		f.Fault, longest.Round(time.Millisecond), limit, describeClients(h, late, f.Healing))}}
}

// checkServedAgain finds the clients that the healed cluster has left unserved, until the next fault or the
// end of the traffic. A scenario waits for them for ApplicationLimit before it goes on.
func checkServedAgain(h history.History, clients []applicationGaps, f history.FaultWindow) []Violation {
	end := attributedSpan(h, f).To
	limit := ApplicationLimit(h.Speed)
	if f.Healed == 0 || end-f.Healed < limit {
		return nil
	}
	coversTheWait := func(gap history.Span) bool { return gap.From <= end-limit && gap.To >= end }
	var stranded []string
	for _, c := range clients {
		if slices.ContainsFunc(c.gaps, coversTheWait) {
			stranded = append(stranded, c.Name)
		}
	}
	if len(stranded) == 0 {
		return nil
	}
	return []Violation{{Kind: NotServedAgain, Text: fmt.Sprintf(
		"After %q was healed, applications with temporary queues were not served for at least %s: %s.",
		f.Fault, limit, describeClients(h, stranded, end))}}
}

// describeClients lists clients with what each of them last reported before a moment. That tells a
// subscriber that is silently deaf from one that the cluster refuses.
func describeClients(h history.History, names []string, moment time.Duration) string {
	states := map[string]string{}
	for _, e := range h.Events {
		if e.Kind == history.Client && e.At <= moment {
			states[e.Subject] = e.Text
		}
	}
	var described []string
	for _, name := range names {
		if state := states[name]; state != "" {
			name += " (" + state + ")"
		}
		described = append(described, name)
	}
	return strings.Join(english.Truncate(described, maxListedClients), "; ")
}
