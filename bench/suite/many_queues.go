package suite

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"warren/bench/clusters"
	"warren/bench/compare"
	"warren/operate/cluster"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// The metrics of many queues.
var (
	pauseWhileDown = compare.Metric{Name: "longest pause", Unit: compare.Seconds}
	pauseOnReturn  = compare.Metric{Name: "longest pause, node returns", Unit: compare.Seconds}
	votesPerLeader = compare.Metric{Name: "votes per 100 leaders lost", Unit: compare.Times}
	lostMessages   = compare.Metric{Name: "lost", Unit: compare.Messages}
)

// manyQueues compares failover with stock settings at each number of queues.
func manyQueues(sizes []int) []compare.Comparison {
	c := compare.Comparison{
		Name: "many-queues",
		Shows: "A node is killed while all queues are active, and is started again after 30 s. The longest time " +
			"for which any queue confirmed nothing.",
		Metrics: []compare.Metric{pauseWhileDown, pauseOnReturn, votesPerLeader, lostMessages},
	}
	for _, n := range sizes {
		warren := killedAmong(n, "Warren", (*clusters.Clusters).UnderTest)
		stock := killedAmong(n, "stock settings", (*clusters.Clusters).Stock)
		c.Sides = append(c.Sides, warren, stock)
		c.Claims = append(c.Claims,
			compare.Claim{Row: warren.Name, Metric: pauseWhileDown.Name, Against: stock.Name, AtMost: 0.6},
			compare.Claim{Row: warren.Name, Metric: votesPerLeader.Name, AtMost: 500},
			compare.Claim{Row: warren.Name, Metric: lostMessages.Name})
	}
	return []compare.Comparison{c}
}

// killedAmong is the side that kills a node of a cluster with n active queues.
func killedAmong(
	n int, name string, open func(*clusters.Clusters, context.Context) (*cluster.Cluster, error),
) compare.Side {
	measure := func(ctx context.Context, cs *clusters.Clusters) ([]compare.Sample, error) {
		k, err := open(cs, ctx)
		if err != nil {
			return nil, err
		}
		f, err := fault.Find("leader-killed")
		if err != nil {
			return nil, err
		}
		// Each queue gets a message every five seconds, and few queues get more.
		config := traffic.Config{Paths: traffic.Paths(k.Outputs()), Rate: max(100, float64(n)/5), Size: 256}
		rig := scenario.ClusterRig{Cluster: k, Traffic: config}.Using(traffic.ManyQueues(n))
		if err := rig.Sweep(ctx); err != nil {
			return nil, err
		}
		runner := scenario.Runner{Cluster: k, Rig: rig, Limits: rig.Limits()}
		result, h := runner.Play(ctx, scenario.Single(f, 30*time.Second))
		if result.Error != "" {
			return nil, errors.New(result.Error)
		}
		down := history.Span{From: h.Faults[0].Begun, To: h.Faults[0].Healing}
		values := map[string]float64{
			pauseWhileDown.Name: checker.LongestPause(h, down).Seconds(),
			pauseOnReturn.Name:  checker.LongestPause(h, history.Span{From: down.To, To: h.Traffic.To}).Seconds(),
			lostMessages.Name:   float64(result.Verdict.Lost.Count),
		}
		var logs string
		for _, node := range k.Nodes() {
			text, err := k.Logs(ctx, node.Container, h.Started.Add(down.From), h.Started.Add(down.To))
			if err != nil {
				return nil, err
			}
			logs += text
		}
		if votes, leaders := countVotes(logs); leaders > 0 {
			values[votesPerLeader.Name] = 100 * float64(votes) / float64(leaders)
		}
		return []compare.Sample{{Values: values}}, nil
	}
	return compare.Side{Name: fmt.Sprintf("%s, queues: %d", name, n), Measure: measure}
}

// leaderLost is what a follower logs when its leader's node is gone, with the name of the Raft group.
var leaderLost = regexp.MustCompile(`> (.*): Leader monitor down with noconnection`)

// countVotes counts the votes that were granted in the nodes' logs, and the leaders that were lost with a
// node.
func countVotes(logs string) (votes, leaders int) {
	groups := map[string]bool{}
	for _, match := range leaderLost.FindAllStringSubmatch(logs, -1) {
		groups[match[1]] = true
	}
	return strings.Count(logs, ": granting vote for "), len(groups)
}
