package doctor

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/peer"
	"warren/internal/plan"
)

// A deployment ends when plan.FindDamage finds nothing, and `warren verify` considers a cluster recovered
// when WaitRecovered finds it healthy. The two must agree, except in the situations that these tables
// explain.
var (
	onlyVerifyWaitsFor = map[Kind]string{
		"membership-mismatch":       "the join jobs make the nodes members, and fail the deployment if they cannot",
		"unexpected-member":         "the reconcile job removes other members",
		"queue-under-replicated":    "the reconcile job adds the missing replicas",
		"cookie-mismatch":           "the planner compares the cookies before the deployment",
		"cookie-unreadable":         "the planner compares the cookies before the deployment",
		"network-partition":         "a deployment notices a partition by the replicas that it takes offline",
		"queue-down":                "a deployment only waits for a classic queue that is durable",
		"memory-alarm":              "an alarm depends on the applications, and must not fail the remedy",
		"disk-alarm":                "an alarm depends on the applications, and must not fail the remedy",
		"frequent-leader-elections": "a rolling restart causes elections",
		"load-balancer-down":        "a deployment has its own wait for the load balancers",
		"backend-server-down":       "a deployment has its own wait for the load balancers",
		"backend-server-missing":    "a deployment has its own wait for the load balancers",
		"certificate-invalid":       "the certificates are checked before the deployment",
	}
	onlyDeploymentsWaitFor = map[Kind]string{
		"replica-behind":     "the replicas of a busy queue are behind in every single observation",
		"replica-not-voting": "a deployment waits for the replicas that it has added",
	}
)

// judge returns whether `warren verify` and a deployment consider the cluster healthy.
func judge(fixture statusFixture) (byVerify, byDeployment bool) {
	status := fixture.observedStatus()
	var desired plan.Desired
	for _, n := range status.Nodes {
		desired.Nodes = append(desired.Nodes, plan.DesiredNode{Name: plan.NodeName(n.NodeName)})
	}
	return status.ClusterHealthy(), len(plan.FindDamage(status.state, desired)) == 0
}

func TestADeploymentAndVerifyAgreeOnWhatIsHealthy(t *testing.T) {
	byVerify, byDeployment := judge(healthyStatus())
	assert.True(t, byVerify)
	assert.True(t, byDeployment)

	onlyVerify, onlyDeployments := map[Kind]bool{}, map[Kind]bool{}
	for _, test := range problemTests() {
		fixture := healthyStatus()
		test.mutate(&fixture)
		switch byVerify, byDeployment := judge(fixture); {
		case byDeployment && !byVerify:
			onlyVerify[test.kind] = true
		case byVerify && !byDeployment:
			onlyDeployments[test.kind] = true
		}
	}
	assert.ElementsMatch(t, slices.Collect(maps.Keys(onlyVerifyWaitsFor)), slices.Collect(maps.Keys(onlyVerify)))
	assert.ElementsMatch(t, slices.Collect(maps.Keys(onlyDeploymentsWaitFor)),
		slices.Collect(maps.Keys(onlyDeployments)))
}

// These are the kinds of damage that problemTests does not produce.
func TestVerifyWaitsForTheDamageThatFailsADeployment(t *testing.T) {
	reportedByAgent := func(report peer.Node) func(*statusFixture) {
		return func(s *statusFixture) {
			s.Nodes[1].Agent = &peer.Status{Node: &report}
			s.Nodes[1].RaftSystemStopped = report.QueuesStopped
		}
	}
	for name, mutate := range map[string]func(*statusFixture){
		"frozen node": reportedByAgent(peer.Node{
			Problems: []peer.Problem{{Kind: peer.VMFrozen, Obstacle: "repairs are disabled"}},
		}),
		"stopped Raft system": reportedByAgent(peer.Node{QueuesStopped: true}),
		"stopped virtual host": reportedByAgent(peer.Node{
			Problems: []peer.Problem{{Kind: peer.VHostStopped, VHost: "/"}},
		}),
		"stopped system replica": reportedByAgent(peer.Node{
			Problems: []peer.Problem{{Kind: peer.ReplicaStopped, Name: "rabbit_stream_coordinator"}},
		}),
		"crashed durable classic queue": func(s *statusFixture) {
			s.Queues = append(s.Queues, queue{
				VHost: "/", Name: "invoices", Type: "classic", State: "crashed", Durable: true,
				Members: []string{"rabbit@rabbit3"},
			})
		},
	} {
		fixture := healthyStatus()
		mutate(&fixture)
		byVerify, byDeployment := judge(fixture)
		assert.False(t, byVerify, name)
		assert.False(t, byDeployment, name)
	}
}
