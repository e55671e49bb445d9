package node

import (
	"maps"
	"time"

	"warren/internal/peer"
	"warren/topology"
)

// repairHistory records the repairs of a node. It is stored on the node's volume, so that a restart does not
// renew the budget. A value is never modified, and can be shared between goroutines.
type repairHistory struct {
	Format topology.FormatV1 `json:"format"`
	// Attempts maps the key of each problem to the times of its recent repairs, oldest first.
	Attempts map[string][]time.Time `json:"attempts"`
	// Totals counts all repairs.
	Totals map[peer.ProblemKind]int `json:"totals"`
}

// recentAttempts returns the times of a problem's repairs within repairWindow of now. The window extends in
// both directions, because the clock may have been set back.
func (h repairHistory) recentAttempts(key string, now time.Time) []time.Time {
	var recent []time.Time
	for _, attempt := range h.Attempts[key] {
		if now.Sub(attempt).Abs() < repairWindow {
			recent = append(recent, attempt)
		}
	}
	return recent
}

// withAttempts returns the history with one more repair of each problem, and without expired attempts.
func (h repairHistory) withAttempts(problems []problem, now time.Time) repairHistory {
	next := repairHistory{Attempts: map[string][]time.Time{}, Totals: map[peer.ProblemKind]int{}}
	maps.Copy(next.Totals, h.Totals)
	for key := range h.Attempts {
		if recent := h.recentAttempts(key, now); len(recent) > 0 {
			next.Attempts[key] = recent
		}
	}
	for _, p := range problems {
		next.Attempts[p.key()] = append(next.Attempts[p.key()], now)
		next.Totals[p.Kind]++
	}
	return next
}
