package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"warren/internal/plan"
	"warren/internal/terminal"
	"warren/operate/doctor"
)

const (
	// fewQueues are listed whatever is wrong with them; of more, only those with something wrong.
	fewQueues = 10
	// shownQueues bounds how many are listed, and shownAlike how many problems of a kind, unless all are asked
	// for.
	shownQueues, shownAlike = 20, 5
)

// PrintStatus shows a status to people, with all its queues or only those that matter.
func PrintStatus(out io.Writer, status doctor.Status, all bool) error {
	problems := status.Problems()
	table := &table{tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)}
	table.nodes(status)
	table.queues(status.Queues, problems, all)
	if status.Spread != nil {
		table.row()
		table.row("NODE", "SESSIONS BEFORE", fmt.Sprintf("OF %d NEW CONNECTIONS", status.Spread.Opened))
		for _, node := range status.Spread.Nodes {
			table.row(node.Node, node.Before, node.Landed)
		}
	}
	table.row()
	if err := table.Flush(); err != nil {
		return err
	}
	var text strings.Builder
	if len(status.Sidecars) > 0 {
		fmt.Fprintf(&text, "Sidecars: %d of %d at work.\n", working(status.Sidecars), len(status.Sidecars))
	}
	writeProblems(&text, problems, all)
	_, err := io.WriteString(out, text.String())
	return err
}

func working(sidecars []doctor.SidecarStatus) int {
	n := 0
	for _, sidecar := range sidecars {
		if sidecar.OK() {
			n++
		}
	}
	return n
}

// writeProblems writes a line for each problem, but not for more than some of a kind.
func writeProblems(text *strings.Builder, problems []doctor.Problem, all bool) {
	if len(problems) == 0 {
		text.WriteString("Nothing is wrong.\n")
		return
	}
	written := map[doctor.Kind]int{}
	left := map[doctor.Kind]int{}
	line := func(severity doctor.Severity, what string) {
		fmt.Fprintf(text, "%-8s %s\n", strings.ToUpper(string(severity)), terminal.Escape(what))
	}
	last := map[doctor.Kind]int{} // where the last problem of a kind is, which says how many were left out
	for i, problem := range problems {
		last[problem.Kind] = i
	}
	for i, problem := range problems {
		if all || written[problem.Kind] < shownAlike {
			written[problem.Kind]++
			line(problem.Severity, problem.String())
		} else {
			left[problem.Kind]++
		}
		if n := left[problem.Kind]; n > 0 && last[problem.Kind] == i {
			line(problem.Severity, fmt.Sprintf("and %d more of this kind (%s)", n, problem.Kind))
		}
	}
	text.WriteString("\n`warren doctor` says what this means and what to do.\n")
}

// table writes rows of cells, in which nothing harms a terminal.
type table struct{ *tabwriter.Writer }

func (t *table) row(cells ...any) {
	words := make([]string, len(cells))
	for i, cell := range cells {
		words[i] = terminal.Escape(fmt.Sprint(cell))
	}
	fmt.Fprintln(t, strings.Join(words, "\t"))
}

func (t *table) nodes(status doctor.Status) {
	header := []any{
		"NODE", "TYPE", "STATE", "VERSION", "UPTIME", "MEMORY", "DISK FREE", "CONNECTIONS", "LEADERS",
		"REPLICAS", "IN HAPROXY"}
	hosts := slices.ContainsFunc(status.Nodes, func(n doctor.NodeStatus) bool { return n.Host != "" })
	if hosts {
		header = append(header, "HOST")
	}
	t.row(header...)
	for _, node := range status.Nodes {
		state, _ := node.Describe()
		cells := []any{node.Name, node.Type, state, "-", "-", "-", "-", "-", "-", "-"}
		if node.Answers() {
			uptime, memory, disk := resources(node)
			cells = []any{node.Name, node.ActualType, state, node.Version, uptime, memory, disk,
				node.Connections, node.Leaders, node.Replicas}
		}
		cells = append(cells, balanced(status.LoadBalancer, node.Name))
		if hosts {
			cells = append(cells, node.Host)
		}
		t.row(cells...)
	}
}

// queues counts the queues by their types, and lists those that matter.
func (t *table) queues(queues []plan.Queue, problems []doctor.Problem, all bool) {
	if len(queues) == 0 {
		return
	}
	failing, ailing := map[plan.QueueID]bool{}, map[plan.QueueID]bool{}
	for _, problem := range problems {
		failing[problem.Queue] = failing[problem.Queue] || problem.Severity == doctor.Failure
		// That a queue is of a classic type is no news about that queue.
		ailing[problem.Queue] = ailing[problem.Queue] || problem.Kind != doctor.NotReplicated
	}
	var types []plan.QueueType
	type byType map[plan.QueueType]int
	count, healthy, messages, uncounted, consumers := byType{}, byType{}, byType{}, byType{}, byType{}
	var listed []plan.Queue
	for _, queue := range queues {
		if !slices.Contains(types, queue.Type) {
			types = append(types, queue.Type)
		}
		count[queue.Type]++
		if n, counted := queue.Messages.Get(); counted {
			messages[queue.Type] += n
		} else {
			uncounted[queue.Type]++
		}
		consumers[queue.Type] += queue.Consumers.Or(-1)
		if !failing[queue.QueueID] {
			healthy[queue.Type]++
		}
		if all || len(queues) <= fewQueues || ailing[queue.QueueID] {
			listed = append(listed, queue)
		}
	}
	slices.Sort(types)
	t.row()
	t.row("QUEUES", "COUNT", "HEALTHY", "MESSAGES", "CONSUMERS")
	for _, kind := range types {
		total := fmt.Sprint(messages[kind])
		if uncounted[kind] == count[kind] {
			total = "-"
		} else if uncounted[kind] > 0 {
			total += " or more"
		}
		t.row(kind, count[kind], healthy[kind], total, known(consumers[kind]))
	}
	t.list(listed, all)
}

func (t *table) list(queues []plan.Queue, all bool) {
	if len(queues) == 0 {
		return
	}
	more := 0
	if !all && len(queues) > shownQueues {
		// With a node down, all queues lack a replica. Those that serve nobody come first.
		queues = slices.Concat(
			slices.DeleteFunc(slices.Clone(queues), func(q plan.Queue) bool { return q.HasLeader() }),
			slices.DeleteFunc(slices.Clone(queues), func(q plan.Queue) bool { return !q.HasLeader() }))
		queues, more = queues[:shownQueues], len(queues)-shownQueues
	}
	t.row()
	t.row("QUEUE", "TYPE", "STATE", "LEADER", "ONLINE", "MESSAGES", "CONSUMERS")
	for _, queue := range queues {
		name := doctor.QueueName(queue.QueueID)
		if !all {
			name = short(name)
		}
		t.row(name, queue.Type, dash(queue.Status), dash(queue.Leader.Host()),
			fmt.Sprintf("%d of %d", len(queue.Online()), len(queue.Replicas)), known(queue.Messages.Or(-1)),
			known(queue.Consumers.Or(-1)))
	}
	if more > 0 {
		t.row(fmt.Sprintf("and %d more; --queues lists all", more))
	}
}

// nameWidth is how many characters of a queue's name a table shows that is not to list everything.
const nameWidth = 64

func short(name string) string {
	if runes := []rune(name); len(runes) > nameWidth {
		return string(runes[:nameWidth-1]) + "…"
	}
	return name
}

// known is a number, or a dash if it is negative because it is not known.
func known(n int) string {
	if n < 0 {
		return "-"
	}
	return strconv.Itoa(n)
}

// resources are a node's uptime, memory and free disk. A node that has just started has not measured them
// yet.
func resources(node doctor.NodeStatus) (uptime, memory, disk string) {
	if node.Uptime == 0 {
		return "-", "-", "-"
	}
	return node.Uptime.Round(time.Second).String(),
		fmt.Sprintf("%v of %v", doctor.Bytes(node.MemoryUsed), doctor.Bytes(node.MemoryLimit)),
		fmt.Sprint(doctor.Bytes(node.DiskFree))
}

// balanced says what the load balancer's proxies think of a node, in the order of its statistics: AMQP,
// management.
func balanced(balancer doctor.LoadBalancerStatus, node string) string {
	var states []string
	for _, server := range balancer.Servers {
		if server.Name == node {
			states = append(states, server.Status)
		}
	}
	return dash(strings.Join(slices.Compact(states), ", "))
}

// dash stands for what is not known.
func dash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
