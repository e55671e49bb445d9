package model

import (
	"slices"

	"warren/agent/plan"
)

// oddNames are names that RabbitMQ accepts for queues and virtual hosts.
var oddNames = []string{"..", ".", "/", "%2F", "-q", "a\x00\nb", `"'\`}

// Remaining is what a loop still does of its actions after one of them has failed.
type Remaining func(failed plan.Action, rest []plan.Action) []plan.Action

// RunWithFailingQueue replaces the volume of a node while every call about the first queue fails. All other
// queues must get their replicas back.
func RunWithFailingQueue(choose Chooser, planner Planner, remaining Remaining) Result {
	w := &run{World: NewWorld(choose), plan: planner, remaining: remaining}
	w.Calm, w.Wish.Nodes = true, slices.Clone(w.Nodes[:3])
	w.Wish = w.Wish.Valid()
	w.deploy()
	w.untilStill()
	home := w.Home()
	for _, name := range oddNames {
		q := &Queue{ID: plan.QueueID{VHost: name, Name: name}, Type: plan.Quorum, Leader: w.Nodes[0], Term: 1}
		for _, n := range w.Wish.Nodes {
			q.Replicas = append(q.Replicas, &Replica{Node: n, Voter: true})
			n.Volume.Logs[q] = nil
		}
		home.Queues = append(home.Queues, q)
	}
	home.Queues[0].Failing = true
	w.Nodes[1].Volume, w.Nodes[1].Container = nil, nil
	w.endLoop(membershipOf(w.Nodes[1]))
	w.Changes++
	w.deploy()
	w.untilStill()
	for _, q := range home.Queues[1:] {
		w.checkQueue(q)
	}
	return Result{Broken: w.Broken, Story: w.Story, End: w.End, Actions: w.Done}
}
