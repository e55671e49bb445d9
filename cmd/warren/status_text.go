package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/doctor"
)

// These limits keep the status short. They do not apply with --queues.
const (
	// listAllQueuesUpTo is the number of queues up to which the status lists every queue. If there are more,
	// it lists only the queues that have a problem.
	listAllQueuesUpTo = 10
	// maxListedQueues is the maximum number of rows in the list of queues.
	maxListedQueues = 20
	// maxProblemsPerKind is the maximum number of problems of one kind that are printed.
	maxProblemsPerKind = 5
)

// printStatus writes a status as text. If all is true, it lists every queue and every problem.
func printStatus(out io.Writer, status doctor.Status, all bool) error {
	problems := status.Problems()
	table := &statusTable{tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)}
	table.writeNodes(status)
	table.writeQueues(status.Queues, problems, all)
	// Spread is the result of a test that opens connections to see how the load balancer distributes them.
	if status.Spread != nil {
		table.row()
		table.row("NODE", "SESSIONS BEFORE", fmt.Sprintf("OF %d NEW CONNECTIONS", status.Spread.Opened))
		for _, node := range status.Spread.Nodes {
			table.row(node.Node, node.Before, node.Received)
		}
	}
	table.row()
	if err := table.Flush(); err != nil {
		return err
	}
	var text strings.Builder
	if len(status.Sidecars) > 0 {
		fmt.Fprintf(&text, "Sidecars: %d of %d running.\n", countRunningSidecars(status.Sidecars),
			len(status.Sidecars))
	}
	if status.Dropped != nil && status.Dropped.String() != "" {
		fmt.Fprintln(&text, status.Dropped)
	}
	if note := status.SupportNote(); note != "" {
		fmt.Fprintln(&text, note)
	}
	writeProblems(&text, problems, all)
	_, err := io.WriteString(out, text.String())
	return err
}

// printRates writes a table of the queues' rates, unless there are none.
func printRates(out io.Writer, rates []cluster.QueueRates) error {
	if len(rates) == 0 {
		return nil
	}
	table := &statusTable{tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)}
	table.row()
	table.row("QUEUE", "PUBLISHED/S", "DELIVERED/S", "GROWTH/S")
	for _, r := range rates {
		table.row(doctor.QueueName(r.QueueID), fmt.Sprintf("%.1f", r.Published), fmt.Sprintf("%.1f", r.Delivered),
			fmt.Sprintf("%+.1f", r.Growth()))
	}
	return table.Flush()
}

// countRunningSidecars returns the number of sidecars whose status is OK. Sidecars are the monitoring and
// keepalived containers.
func countRunningSidecars(sidecars []doctor.SidecarStatus) int {
	n := 0
	for _, sidecar := range sidecars {
		if sidecar.OK() {
			n++
		}
	}
	return n
}

// writeProblems writes a line for each problem. Unless all is true, it writes at most maxProblemsPerKind
// problems of each kind, followed by the number of those that it omitted.
func writeProblems(text *strings.Builder, problems []doctor.Problem, all bool) {
	if len(problems) == 0 {
		text.WriteString("Nothing is wrong.\n")
		return
	}
	written := map[doctor.Kind]int{}
	omitted := map[doctor.Kind]int{}
	line := func(severity doctor.Severity, message string) {
		fmt.Fprintf(text, "%-8s %s\n", strings.ToUpper(string(severity)), terminal.Escape(message))
	}
	// The summary of the omitted problems of a kind is written at the position of the last one.
	lastIndex := map[doctor.Kind]int{}
	for i, problem := range problems {
		lastIndex[problem.Kind] = i
	}
	for i, problem := range problems {
		if all || written[problem.Kind] < maxProblemsPerKind {
			written[problem.Kind]++
			line(problem.Severity, problem.String())
		} else {
			omitted[problem.Kind]++
		}
		if n := omitted[problem.Kind]; n > 0 && lastIndex[problem.Kind] == i {
			line(problem.Severity, fmt.Sprintf("and %d more of this kind (%s)", n, problem.Kind))
		}
	}
	text.WriteString("\nRun `warren doctor` for explanations and fixes.\n")
}

// statusTable writes aligned rows, and escapes the control characters in their cells.
type statusTable struct{ *tabwriter.Writer }

func (t *statusTable) row(cells ...any) {
	words := make([]string, len(cells))
	for i, cell := range cells {
		words[i] = terminal.Escape(fmt.Sprint(cell))
	}
	fmt.Fprintln(t, strings.Join(words, "\t"))
}

func (t *statusTable) writeNodes(status doctor.Status) {
	header := []any{
		"NODE", "TYPE", "STATE", "VERSION", "UPTIME", "MEMORY", "DISK FREE", "CONNECTIONS", "LEADERS",
		"REPLICAS", "IN HAPROXY"}
	hasHosts := slices.ContainsFunc(status.Nodes, func(n doctor.NodeStatus) bool { return n.Host != "" })
	if hasHosts {
		header = append(header, "HOST")
	}
	t.row(header...)
	for _, node := range status.Nodes {
		state, _ := node.Describe()
		cells := []any{node.Name, node.Type, state, "-", "-", "-", "-", "-", "-", "-"}
		if node.Responds() {
			uptime, memory, disk := formatResources(node)
			cells = []any{node.Name, node.ActualType, state, node.Version, uptime, memory, disk,
				node.Connections, node.Leaders, node.Replicas}
		}
		cells = append(cells, balancerStates(status.LoadBalancer, node.Name))
		if hasHosts {
			cells = append(cells, node.Host)
		}
		t.row(cells...)
	}
}

// writeQueues writes the totals for each queue type, followed by the list of queues.
func (t *statusTable) writeQueues(queues []plan.Queue, problems []doctor.Problem, all bool) {
	if len(queues) == 0 {
		return
	}
	failing, hasProblem := map[plan.QueueID]bool{}, map[plan.QueueID]bool{}
	for _, problem := range problems {
		failing[problem.Queue] = failing[problem.Queue] || problem.Severity == doctor.Failure
		// Every classic queue has the QueueNotReplicated warning, so that is no reason to list a queue.
		hasProblem[problem.Queue] = hasProblem[problem.Queue] || problem.Kind != doctor.QueueNotReplicated
	}
	var types []plan.QueueType
	count := map[plan.QueueType]int{}
	healthy := map[plan.QueueType]int{}
	messages := map[plan.QueueType][]plan.Maybe[int]{}
	unacknowledged := map[plan.QueueType][]plan.Maybe[int]{}
	consumers := map[plan.QueueType][]plan.Maybe[int]{}
	var listed []plan.Queue
	for _, queue := range queues {
		if !slices.Contains(types, queue.Type) {
			types = append(types, queue.Type)
		}
		count[queue.Type]++
		messages[queue.Type] = append(messages[queue.Type], queue.Messages)
		unacknowledged[queue.Type] = append(unacknowledged[queue.Type], queue.Unacknowledged)
		consumers[queue.Type] = append(consumers[queue.Type], queue.Consumers)
		if !failing[queue.QueueID] {
			healthy[queue.Type]++
		}
		if all || len(queues) <= listAllQueuesUpTo || hasProblem[queue.QueueID] {
			listed = append(listed, queue)
		}
	}

	slices.Sort(types)
	t.row()
	t.row("QUEUES", "COUNT", "HEALTHY", "MESSAGES", "UNACKED", "CONSUMERS")
	for _, queueType := range types {
		t.row(queueType, count[queueType], healthy[queueType], formatTotal(messages[queueType]),
			formatTotal(unacknowledged[queueType]), formatTotal(consumers[queueType]))
	}
	t.writeQueueList(listed, all)
}

func (t *statusTable) writeQueueList(queues []plan.Queue, all bool) {
	if len(queues) == 0 {
		return
	}
	more := 0
	if !all && len(queues) > maxListedQueues {
		// When a node is down, every queue is missing a replica and so has a problem. List the queues without a
		// leader first, so that they are not cut off.
		queues = slices.Concat(
			slices.DeleteFunc(slices.Clone(queues), func(q plan.Queue) bool { return q.HasLeader() }),
			slices.DeleteFunc(slices.Clone(queues), func(q plan.Queue) bool { return !q.HasLeader() }))
		more = len(queues) - maxListedQueues
		queues = queues[:maxListedQueues]
	}
	t.row()
	t.row("QUEUE", "TYPE", "STATE", "LEADER", "ONLINE", "MESSAGES", "UNACKED", "CONSUMERS")
	for _, queue := range queues {
		name := doctor.QueueName(queue.QueueID)
		if !all {
			name = truncateName(name)
		}
		t.row(name, queue.Type, orDash(queue.Status), orDash(queue.Leader.Host()),
			fmt.Sprintf("%d of %d", len(queue.Online()), len(queue.Replicas)), formatCount(queue.Messages.Or(-1)),
			formatCount(queue.Unacknowledged.Or(-1)), formatCount(queue.Consumers.Or(-1)))
	}
	if more > 0 {
		t.row(fmt.Sprintf("and %d more (use --queues to list all)", more))
	}
}

// nameWidth is the number of characters at which a queue name is truncated, unless --queues is set.
const nameWidth = 64

func truncateName(name string) string {
	if runes := []rune(name); len(runes) > nameWidth {
		return string(runes[:nameWidth-1]) + "…"
	}
	return name
}

// formatTotal formats the sum of counts, some of which may be unknown.
func formatTotal(counts []plan.Maybe[int]) string {
	total, unknown := 0, 0
	for _, count := range counts {
		n, known := count.Get()
		total += n
		if !known {
			unknown++
		}
	}
	switch unknown {
	case 0:
		return strconv.Itoa(total)
	case len(counts):
		return "-"
	}
	return strconv.Itoa(total) + " or more"
}

// formatCount formats n, or returns a dash if n is negative, which means unknown.
func formatCount(n int) string {
	if n < 0 {
		return "-"
	}
	return strconv.Itoa(n)
}

// formatResources formats a node's uptime, memory usage and free disk space. It returns dashes for a node
// that has just started and has not measured them yet.
func formatResources(node doctor.NodeStatus) (uptime, memory, disk string) {
	if node.UptimeSeconds == 0 {
		return "-", "-", "-"
	}
	elapsed := time.Duration(node.UptimeSeconds * float64(time.Second))
	return elapsed.Round(time.Second).String(),
		fmt.Sprintf("%v of %v", english.Bytes(node.MemoryUsed), english.Bytes(node.MemoryWatermark)),
		english.Bytes(node.DiskFree)
}

// balancerStates returns the states of a node in the load balancer's proxies, in the order of the HAProxy
// statistics (AMQP, then management). Repeated states are merged.
func balancerStates(balancer doctor.LoadBalancerStatus, node string) string {
	var states []string
	for _, server := range balancer.Servers {
		if server.Name == node {
			states = append(states, server.Status)
		}
	}
	return orDash(strings.Join(slices.Compact(states), ", "))
}

// orDash returns s, or a dash if s is empty.
func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
