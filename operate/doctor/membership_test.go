package doctor

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// splitOffRabbit2 puts rabbit2 in a separate cluster that contains the given queues.
func splitOffRabbit2(e *examinationFixture, queues []queue) {
	n := &e.Status.Nodes[1]
	n.Members = []string{"rabbit@rabbit2"}
	n.Running = []string{"rabbit@rabbit2"}
	n.ClusterID = "separate"
	e.Status.separateQueues["rabbit2"] = queues
	for _, i := range []int{0, 2} {
		e.Status.Nodes[i].Running = withoutName(e.Status.Nodes[i].Running, n.NodeName)
	}
}

// forgetRabbit2 removes rabbit2 from the member lists of its peers, but leaves its own list unchanged.
func forgetRabbit2(e *examinationFixture) {
	for _, i := range []int{0, 2} {
		e.Status.Nodes[i].Members = []string{"rabbit@rabbit1", "rabbit@rabbit3"}
		e.Status.Nodes[i].Running = e.Status.Nodes[i].Members
	}
}

// addStrayMember adds rabbit9, which is not one of the stack's nodes, to the cluster.
func addStrayMember(e *examinationFixture, running bool) {
	for i := range e.Status.Nodes {
		n := &e.Status.Nodes[i]
		n.Members = append([]string{"rabbit@rabbit9"}, n.Members...)
		if running {
			n.Running = n.Members
		}
	}
}

// destructiveCommand matches commands that delete something.
var destructiveCommand = regexp.MustCompile(`\b(reset|force_reset|forget_cluster_node|delete_queue|delete_member|delete_replica|purge_queue|rm|volume)\b`)

// warnsBeforeDeleting reports whether the first destructive command, if any, is preceded by a comment that
// warns about the loss.
func warnsBeforeDeleting(fix []string) bool {
	hasWarning := false
	for _, line := range fix {
		switch {
		case strings.HasPrefix(line, "#"):
			hasWarning = hasWarning || strings.Contains(line, "delete") || strings.Contains(line, "lost")
		case destructiveCommand.MatchString(line):
			return hasWarning
		}
	}
	return true
}

func TestNothingIsDestroyedWithoutAWarning(t *testing.T) {
	for _, test := range diagnosisTests() {
		e := healthyExamination()
		test.mutate(&e)
		for _, d := range e.diagnose() {
			assert.True(t, warnsBeforeDeleting(d.Fix), "%s: %q", d.Name, d.Fix)
		}
	}
	assert.False(t, warnsBeforeDeleting([]string{"docker exec a rabbitmqctl reset"}))
}

func TestNodeWithQueuesOfItsOwnIsNeverReset(t *testing.T) {
	e := healthyExamination()
	splitOffRabbit2(&e, []queue{{VHost: "/", Name: "orders", Type: "quorum"}})
	d := findDiagnosis(t, e.diagnose(), MembershipMismatch, "rabbit2")
	assert.NotContains(t, strings.Join(d.Fix, "\n"), "reset")
	assert.Contains(t, d.Description,
		"Warren leaves the node unchanged: rabbit@rabbit2 is in a cluster of its own and has queues")
}

// A node that is down may have the only copy of the data.
func TestNodeThatDoesNotRunIsNeverReset(t *testing.T) {
	e := healthyExamination()
	// The container is running and the Erlang VM accepts connections, but RabbitMQ does not respond.
	takeDownRabbit2(&e, "running", true)
	forgetRabbit2(&e)
	d := findDiagnosis(t, e.diagnose(), MembershipMismatch, "rabbit2")
	for _, line := range d.Fix {
		assert.False(t, destructiveCommand.MatchString(line) && !strings.HasPrefix(line, "#"), line)
	}
}

func TestNodeWithUnknownQueuesIsNeverReset(t *testing.T) {
	e := healthyExamination()
	splitOffRabbit2(&e, nil)
	// Without an entry in separateQueues, the node fails to list its queues.
	delete(e.Status.separateQueues, "rabbit2")
	d := findDiagnosis(t, e.diagnose(), MembershipMismatch, "rabbit2")
	assert.NotContains(t, strings.Join(d.Fix, "\n"), " reset")
	assert.Contains(t, d.Description, "refuses to continue if data would be lost")
}

func TestMemberThatMayNotLeaveIsNotForgotten(t *testing.T) {
	e := healthyExamination()
	addStrayMember(&e, true)
	// The only copy of this queue is on rabbit9. Its name contains shell syntax, which the suggested command
	// must quote.
	e.Status.Queues = append(e.Status.Queues, queue{
		VHost: "/", Name: "$(rm -rf)", Type: "classic", Durable: true, State: "running",
		Leader: "rabbit@rabbit9", Members: []string{"rabbit@rabbit9"}, Online: []string{"rabbit@rabbit9"},
	})
	d := findDiagnosis(t, e.diagnose(), "unexpected-member", "rabbit@rabbit9")
	assert.Contains(t, d.Description,
		"Warren will not remove it: rabbit@rabbit9 cannot leave the cluster: it has the only copy of")
	assert.Contains(t, d.Description, `delete_queue --vhost / --if-empty --if-unused -- '$(rm -rf)'`)
	assert.NotContains(t, strings.Join(d.Fix, "\n"), "forget_cluster_node")
}

func TestMemberThatMayLeave(t *testing.T) {
	e := healthyExamination()
	addStrayMember(&e, true)
	d := findDiagnosis(t, e.diagnose(), "unexpected-member", "rabbit@rabbit9")
	assert.Contains(t, d.Description, "Next: drain rabbit@rabbit9")
	assert.Equal(t, []string{"warren up --stack test"}, d.Fix)
}

// Two of the stack's three nodes are down, so the cluster has no majority that could remove the stray
// member.
func TestMemberCannotLeaveAMinority(t *testing.T) {
	e := healthyExamination()
	addStrayMember(&e, false)
	for i := range 2 {
		n := &e.Status.Nodes[i]
		n.State = "exited"
		n.Error = "container exited"
		n.AMQP = false
		n.VMListening = false
		n.Members = nil
		n.Running = nil
		n.ClusterID = ""
	}
	e.Status.Nodes[2].Running = []string{"rabbit@rabbit3"}
	e.Status.Queues[0].Leader = ""
	e.Status.Queues[0].Online = []string{"rabbit@rabbit3"}
	d := findDiagnosis(t, e.diagnose(), "unexpected-member", "rabbit@rabbit9")
	for _, line := range d.Fix {
		assert.NotContains(t, line, "forget_cluster_node")
	}
}

// A node that was removed still lists itself as a member, so the majority's view must win.
func TestMembershipFollowsTheMajorityView(t *testing.T) {
	e := healthyExamination()
	forgetRabbit2(&e)
	view := e.Status.observedStatus().state
	assert.True(t, view.Nodes[0].Member.Is(true))
	assert.True(t, view.Nodes[1].Member.Is(false))
}

func TestStateDescribesTheMajorityCluster(t *testing.T) {
	e := healthyExamination()
	splitOffRabbit2(&e, nil)
	view := e.Status.observedStatus().state
	require.Len(t, view.Nodes, 3)
	// "home" is the ID of the main cluster in healthyExamination.
	assert.Equal(t, "home", view.ClusterID)
	assert.True(t, view.Nodes[0].Alone.Is(false))
	assert.True(t, view.Nodes[1].Alone.Is(true))
	assert.True(t, view.Nodes[1].QueueCount.Is(0))
	assert.True(t, view.QueuesKnown)
}
