package backup

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/agent/plan"
)

func TestAnImageMustBeOfTheSeriesAndNoOlder(t *testing.T) {
	for version, fits := range map[string]bool{
		"4.3.6": true, "4.3.10": true, "4.3.5": false, "4.2.9": false, "4.4.6": false, "": false,
	} {
		assert.Equal(t, fits, Header{RabbitMQ: "4.3.6"}.checkVersion("image", version) == nil, version)
	}
}

func queueOn(name, node string, term, index int64, messages int) Queue {
	return Queue{
		QueueID: plan.QueueID{VHost: "/", Name: name}, Node: node, Position: Position{term, index},
		Messages: messages,
	}
}

func TestARehearsalFindsWhatIsMissing(t *testing.T) {
	want := queueOn("q", "a", 1, 10, 5)
	draining := want
	draining.Draining = true
	for name, test := range map[string]struct {
		want    Queue
		found   replica
		problem string
	}{
		"the same":       {want, replica{Queue: want, Held: true}, ""},
		"more came":      {want, replica{Queue: queueOn("q", "a", 1, 12, 7), Held: true}, ""},
		"some were used": {draining, replica{Queue: queueOn("q", "a", 1, 12, 1), Held: true}, ""},
		"some are gone":  {want, replica{Queue: queueOn("q", "a", 1, 10, 4), Held: true}, "messages are missing"},
		"behind":         {draining, replica{Queue: queueOn("q", "a", 1, 9, 5), Held: true}, "behind"},
		"not there":      {want, replica{Queue: want}, "it is missing"},
	} {
		report := compare(Manifest{Queues: []Queue{test.want}}, survey{Queues: []replica{test.found}})
		assert.Contains(t, report.Counts[0].Problem, test.problem, name)
		assert.Equal(t, test.problem == "", report.Err() == nil, name)
	}
	for expired, enough := range []bool{false, false, true} {
		found := survey{Expired: expired, Queues: []replica{{Queue: queueOn("q", "a", 1, 10, 3), Held: true}}}
		assert.Equal(t, enough, compare(Manifest{Queues: []Queue{want}}, found).Err() == nil, "%d expired", expired)
	}
}

func TestEachQueueGetsTheReplicaThatHasMost(t *testing.T) {
	held := func(q Queue, members ...string) replica { return replica{Queue: q, Held: true, Members: members} }
	base, queues, lacks := choose(map[string]survey{
		"a": {Metadata: Position{3, 90}, Queues: []replica{
			held(queueOn("longer", "a", 2, 50, 0), "a", "b", "c"),
			held(queueOn("newer", "a", 2, 99, 0), "a", "b", "c"),
			held(queueOn("alone", "a", 1, 5, 0), "a", "c", "d"), held(queueOn("moved", "a", 1, 5, 0), "a", "c", "d"),
		}},
		"b": {Metadata: Position{4, 80}, Queues: []replica{
			held(queueOn("longer", "b", 2, 40, 0), "a", "b", "c"),
			held(queueOn("newer", "b", 3, 60, 0), "a", "b", "c"),
			{Queue: queueOn("alone", "b", 0, 0, 0), Members: []string{"a", "c", "d"}},
			{Queue: queueOn("moved", "b", 0, 0, 0), Members: []string{"c", "d", "e"}},
		}},
	})
	assert.Equal(t, "b", base)
	assert.Equal(t, []Queue{
		queueOn("alone", "a", 1, 5, 0), queueOn("longer", "a", 2, 50, 0), queueOn("newer", "b", 3, 60, 0),
	}, queues)
	assert.Contains(t, lacks[0], `without a replica that is left: "moved" in /.`)
	assert.Contains(t, lacks[1], `if any, of "alone" in /.`)
}
