package node

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"warren/internal/peer"
)

// This file decides which problems the agent repairs, without any I/O. supervisor.go makes the observations
// and carries out the repairs.

const (
	// repairBudget is the number of times that one problem may be repaired within repairWindow. A problem that
	// keeps coming back needs a person.
	repairBudget = 5
	repairWindow = time.Hour
	// firstBackoff is the pause after the first repair of a problem. It doubles with each further repair.
	firstBackoff = 5 * time.Second
	// maxRebuilds is the number of replicas that are rebuilt in one round of repairs. They take a few seconds,
	// so a node that lacks thousands of replicas still attends to its other problems.
	maxRebuilds = 50
)

// requiredSightings is the number of consecutive observations that confirm each kind of problem. The agent
// counts observations instead of measuring time, so that the time during which its container is paused does
// not count.
var requiredSightings = map[peer.ProblemKind]int{
	// Inspections are 2 s apart. RabbitMQ's own supervisors get the first chance.
	peer.ReplicaStopped:       3,
	peer.VHostStopped:         3,
	peer.StaleMaintenanceFlag: 5,
	peer.RaftSystemStopped:    5,
	// A failed probe takes 2 s.
	peer.VMFrozen: 50,
	// Samples of a boot are bootSampleInterval apart.
	peer.BootStalled: 8,
}

// postponedSightings replaces requiredSightings for a replica that cannot be rebuilt. The deletion of a queue
// looks the same for five seconds or more, because RabbitMQ waits for the leader after the followers are
// gone.
const postponedSightings = 10

// problem is a failure of the node, together with the evidence for it.
type problem struct {
	peer.Problem
	// ID distinguishes the problems of one kind. For a replica it is Ra's UID, so a rebuilt replica has a new
	// budget, and successive queues with the same name are not mistaken for one.
	ID string `json:"id"`
	// NoData is true for a replica whose files are missing.
	NoData bool `json:"noData"`
	// Rebuild is true if the repair removes the replica from its queue and adds it again, or finishes doing so.
	// Postponed is the reason why that is not possible at present. Unlike an obstacle, it can change without
	// casting doubt on the problem.
	Rebuild   bool   `json:"rebuild"`
	Postponed string `json:"postponed"`
	// Process is set for a replica that is reading its log. It changes when Ra restarts the replica after a
	// crash, and only such a change counts as a sighting.
	Process string `json:"process"`
	// Missed is true if the last inspection did not show the process, which may have been between two starts.
	Missed bool `json:"-"`
	// Restarting is true for a Raft system that RabbitMQ is restarting. OnlyMetadata is true if the Raft
	// system of the quorum queues has not stopped with it.
	Restarting   bool `json:"restarting"`
	OnlyMetadata bool `json:"onlyMetadata"`
	// Sightings is the number of consecutive observations that have shown the problem.
	Sightings int `json:"-"`
}

// key identifies the problem across restarts of the node.
func (p problem) key() string { return string(p.Kind) + ":" + p.ID }

// confirmed reports whether the problem has lasted too long to be a part of normal operation.
func (p problem) confirmed() bool {
	if p.Postponed != "" {
		return p.Sightings >= postponedSightings
	}
	return p.Sightings >= requiredSightings[p.Kind]
}

// lacksData reports whether the problem is a replica that has lost its data. That needs no more evidence than
// a stopped replica does, even if the rebuild is postponed.
func (p problem) lacksData() bool { return p.NoData && p.Sightings >= requiredSightings[p.Kind] }

// restartsByRa returns how often Ra itself has restarted a replica that crashes while it reads its log.
func (p problem) restartsByRa() int { return p.Sightings - 1 }

// isCrashLooping reports whether Ra's own restarts of a replica have used up the repair budget.
func (p problem) isCrashLooping() bool { return p.Process != "" && exhaustsBudget(p.restartsByRa()) }

func exhaustsBudget(attempts int) bool { return attempts >= repairBudget }

// needsNodeRestart reports whether the repair is a restart of the whole node.
func (p problem) needsNodeRestart() bool { return p.Kind == peer.RaftSystemStopped || p.isHang() }

// isMetadataSystem reports whether the Raft system that contains the metadata store has stopped.
func (p problem) isMetadataSystem() bool {
	return p.Kind == peer.RaftSystemStopped && p.Name == "coordination"
}

// isHang reports whether the problem is inferred from a lack of activity.
func (p problem) isHang() bool { return p.Kind == peer.VMFrozen || p.Kind == peer.BootStalled }

// situation contains everything that the decision about repairs depends on.
type situation struct {
	Now      time.Time
	Problems []problem
	History  repairHistory
	// HistoryError is set if the history cannot be read, so that the remaining budget is unknown.
	HistoryError error
	// Disabled is true if warren:autoRepair is false.
	Disabled bool
	// OutOfService is true if the node is stopping, or if someone has drained it or run `rabbitmqctl stop_app`.
	OutOfService bool
	// InMinority is true if the node is not connected to a majority, so that its metadata may be outdated.
	InMinority bool
	// Starved is true if the Erlang VM has run out of a resource, so that a repair inside it would fail.
	Starved bool

	// The remaining fields are expensive to observe, so they are only set when a repair would otherwise be due.

	// DiskError is set if the node's disk is full, or a test write has failed.
	DiskError error
	// NoPeerServes is true if no other node is known to be serving clients.
	NoPeerServes bool
	// RestartError is set if a restart of the node could lose messages, or turned out to be unnecessary.
	RestartError error
}

// lossError is a RestartError that an operator can overrule. See [peer.Problem.WouldDiscard].
type lossError struct{ error }

// repairPlan is the decision about a node's problems.
type repairPlan struct {
	// Problems contains the confirmed problems, each with its attempts and its obstacle.
	Problems []problem
	// Due contains the problems to repair now.
	Due []problem
}

// planRepairs decides which problems to repair now.
func planRepairs(s situation) repairPlan {
	var plan repairPlan
	rebuilds := 0
	for _, p := range s.Problems {
		if !p.confirmed() {
			continue
		}
		attempts := s.History.recentAttempts(p.key(), s.Now)
		p.Attempts = len(attempts)
		if p.Process != "" {
			p.Attempts = p.restartsByRa()
		}
		p.Exhausted = exhaustsBudget(p.Attempts)
		p.Obstacle = s.obstacleTo(p)
		if lossErr, ok := errors.AsType[lossError](s.RestartError); ok {
			p.WouldDiscard = p.Obstacle == lossErr.Error()
		}
		plan.Problems = append(plan.Problems, p)
		if p.Obstacle != "" || !backoffHasPassed(attempts, s.Now) || p.Rebuild && rebuilds == maxRebuilds {
			continue
		}
		if p.Rebuild {
			rebuilds++
		}
		plan.Due = append(plan.Due, p)
	}
	return plan
}

// obstacleTo returns the reason not to repair a problem, or an empty string if there is no such reason.
func (s situation) obstacleTo(p problem) string {
	switch {
	case p.Exhausted:
		return cmp.Or(p.Obstacle, fmt.Sprintf("%d repairs within an hour have not helped", repairBudget))
	case p.Obstacle != "":
		return p.Obstacle
	case s.Disabled:
		return peer.ObstacleRepairsOff
	case s.OutOfService:
		return "the node has been taken out of service"
	case s.HistoryError != nil:
		return "the history of repairs cannot be read: " + s.HistoryError.Error()
	case s.InMinority && !p.needsNodeRestart():
		return "the node is not connected to a majority of the cluster"
	case s.Starved && !p.needsNodeRestart():
		return "the node has run out of file descriptors, Erlang processes or Erlang ports"
	case p.Postponed != "":
		return p.Postponed
	case s.DiskError != nil:
		return s.DiskError.Error()
	case s.NoPeerServes && p.Kind == peer.BootStalled:
		// A boot can be waiting for the other nodes. A VM whose threads are all idle, and that responds to
		// nothing, is neither waiting for them nor overloaded.
		return "no other node is serving clients, so the cause may be outside this node"
	case s.RestartError != nil && p.needsNodeRestart():
		return s.RestartError.Error()
	default:
		return ""
	}
}

// backoffHasPassed reports whether the pause after the last of the given attempts is over.
func backoffHasPassed(attempts []time.Time, now time.Time) bool {
	if len(attempts) == 0 {
		return true
	}
	last := len(attempts) - 1
	return now.Sub(attempts[last]).Abs() >= firstBackoff<<last
}
