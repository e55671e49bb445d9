package backup

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/plan"
	"warren/operate/backup/archive"
	"warren/operate/backup/sandbox"
)

// queueOn returns the named queue as it is stored on one node. The queue's Raft log on that node ends at
// the given term and index.
func queueOn(name, node string, term, index int64) archive.Queue {
	return archive.Queue{
		QueueID: plan.QueueID{VHost: "/", Name: name}, Node: node,
		Position: archive.Position{Term: term, Index: index},
	}
}

func TestRecoveryChoosesTheMostUpToDateReplica(t *testing.T) {
	// Nodes a and b have survived, and b has the newer metadata. The queues are named after their situation:
	//   - "longer": both logs end in the same term, and the log on a is longer.
	//   - "newer": the log on b is shorter, but ends in a later term.
	//   - "alone": only a has a replica, so a majority of the replicas is lost.
	//   - "moved": the metadata on b no longer lists a as a member, so the replica on a cannot be used.
	heldReplica := func(q archive.Queue,
		members ...string) sandbox.Replica {
		return sandbox.Replica{Queue: q, Held: true, Members: members}
	}
	base, queues, omissions := chooseReplicas(map[string]sandbox.Survey{
		// A Position is the term and the index at which a Raft log ends.
		"a": {Metadata: archive.Position{Term: 3, Index: 90}, Queues: []sandbox.Replica{
			heldReplica(queueOn("longer", "a", 2, 50), "a", "b", "c"),
			heldReplica(queueOn("newer", "a", 2, 99), "a", "b", "c"),
			heldReplica(queueOn("alone", "a", 1, 5), "a", "c", "d"),
			heldReplica(queueOn("moved", "a", 1, 5), "a", "c", "d"),
		}},
		"b": {Metadata: archive.Position{Term: 4, Index: 80}, Queues: []sandbox.Replica{
			heldReplica(queueOn("longer", "b", 2, 40), "a", "b", "c"),
			heldReplica(queueOn("newer", "b", 3, 60), "a", "b", "c"),
			// Node b has no replica of these two queues. It only knows their members from its metadata.
			{Queue: queueOn("alone", "b", 0, 0), Members: []string{"a", "c", "d"}},
			{Queue: queueOn("moved", "b", 0, 0), Members: []string{"c", "d", "e"}},
		}},
	})
	// The base is the node whose metadata (users, queues and policies) the restore keeps.
	assert.Equal(t, "b", base)
	assert.Equal(t, []archive.Queue{
		queueOn("alone", "a", 1, 5), queueOn("longer", "a", 2, 50), queueOn("newer", "b", 3, 60),
	}, queues)
	// omissions contains the warnings about what the recovery cannot save: all of "moved", and any messages of
	// "alone" that had not reached a.
	assert.Contains(t, omissions[0], `without a surviving replica: "moved" in /.`)
	assert.Contains(t, omissions[1], `if any, of "alone" in /.`)
}

func TestARecoveryRecordsTheQueuesThatItCannotSave(t *testing.T) {
	saved := archive.Queue{QueueID: queueID("saved")}
	lost := archive.Queue{QueueID: queueID("lost")}
	// The metadata of the recovered node lists both queues, but only one of them was saved.
	known := sandbox.Survey{Queues: []sandbox.Replica{{Queue: saved}, {Queue: lost}}}
	assert.Equal(t, []plan.QueueID{lost.QueueID}, missingQueues(known, []archive.Queue{saved}))
}
