package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/deadletters"
	"warren/operate/messages"
	"warren/topology"
)

// deadLetterFlags say which messages a subcommand of dead-letters works on.
type deadLetterFlags struct {
	queue                rabbitmq.QueueName
	selection            deadletters.Selection
	olderThan, newerThan time.Duration
	all                  bool
}

// deadLetterFunc is what a subcommand does with the chosen messages. Only list gets more than one queue.
type deadLetterFunc = func(cmd *cobra.Command, queues []deadletters.Queue, chosen deadletters.Selection) error

func newDeadLetters(opts *options) *cobra.Command {
	var to string
	resend := opts.deadLetterCommand("resend", "Move messages back to the queues that dead-lettered them",
		func(cmd *cobra.Command, queues []deadletters.Queue, chosen deadletters.Selection) error {
			return opts.resendDeadLetters(cmd, queues[0], chosen, to)
		})
	resend.Flags().StringVar(&to, "to", "",
		"move them to this `QUEUE` instead; needed for messages without the header x-death")

	var yes bool
	var save string
	drop := opts.deadLetterCommand("drop", "Delete dead-lettered messages",
		func(cmd *cobra.Command, queues []deadletters.Queue, chosen deadletters.Selection) error {
			return opts.dropDeadLetters(cmd, queues[0], chosen, save, yes)
		})
	drop.Flags().StringVar(&save, "save", "", "first append them to `FILE`, as lines of JSON")
	drop.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")

	cmd := &cobra.Command{
		Use:   "dead-letters",
		Short: "Inspect, resend or delete dead-lettered messages",
		Long: "Inspect dead-lettered messages, send them back to their queues, or delete them. Inspecting them " +
			"does not\nuse up a delivery limit. If a command is killed, no message is lost, but some can be " +
			"resent twice.",
		Example: "  warren dead-letters list\n  warren dead-letters resend --from orders --reason rejected\n" +
			"  warren dead-letters resend --queue orders_error --to orders --all",
	}
	cmd.AddCommand(
		opts.deadLetterCommand("list", "Count dead-lettered messages by queue, reason and age",
			opts.listDeadLetters),
		opts.deadLetterCommand("show", "Print the headers and bodies of dead-lettered messages",
			opts.showDeadLetters),
		resend, drop)
	return cmd
}

func (o *options) deadLetterCommand(name, short string, run deadLetterFunc) *cobra.Command {
	var f deadLetterFlags
	removes := name == "resend" || name == "drop"
	cmd := &cobra.Command{
		Use: name, Short: short, Args: cobra.NoArgs,
		RunE: o.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			chosen, err := f.chosen()
			if err != nil {
				return err
			}
			if removes && !f.all && reflect.ValueOf(chosen).IsZero() {
				return errors.New("choose messages with --from, --reason, --id, --older-than, --newer-than or " +
					"--count, or pass --all")
			}
			names, err := f.queueNames(cmd, c, name == "list")
			if err != nil {
				return err
			}
			broker := messages.OnCluster(c)
			defer broker.Close()
			var queues []deadletters.Queue
			for _, name := range names {
				queues = append(queues, deadletters.Queue{Broker: broker, Name: name, Progress: progressLines(cmd)})
			}
			return run(cmd, queues, chosen)
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&f.queue.Name, "queue", "", "`NAME` of the dead-letter queue (default: find it)")
	flags.StringVar(&f.queue.VHost, "vhost", topology.DefaultVirtualHost, "its virtual host")
	flags.StringVar(&f.selection.Queue, "from", "", "only messages that `QUEUE` has dead-lettered")
	flags.StringVar(&f.selection.Reason, "reason", "",
		"only messages with this `REASON`: "+strings.Join(messages.DeathReasons, ", "))
	flags.StringArrayVar(&f.selection.IDs, "id", nil, "only the message with this `ID`; can be repeated")
	flags.DurationVar(&f.olderThan, "older-than", 0, "only messages that were dead-lettered longer ago")
	flags.DurationVar(&f.newerThan, "newer-than", 0, "only messages that were dead-lettered more recently")
	flags.IntVar(&f.selection.Count, "count", map[string]int{"show": 10}[name],
		"at most this many messages; 0 for no limit")
	if removes {
		flags.BoolVar(&f.all, "all", false, "all messages")
	}
	complete(cmd, "reason", cobra.FixedCompletions(messages.DeathReasons, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// progressLines returns a function that prints a line of progress.
func progressLines(cmd *cobra.Command) func(string) {
	return func(line string) { cmd.PrintErrln(terminal.Escape(line)) }
}

// chosen validates the flags, and returns the selection that they describe.
func (f deadLetterFlags) chosen() (deadletters.Selection, error) {
	s := f.selection
	problems := []error{
		notNegative("count", s.Count), notNegative("older-than", f.olderThan),
		notNegative("newer-than", f.newerThan),
	}
	if s.Reason != "" && !slices.Contains(messages.DeathReasons, s.Reason) {
		problems = append(problems,
			fmt.Errorf("--reason %s: must be one of %s", s.Reason, strings.Join(messages.DeathReasons, ", ")))
	}
	if f.olderThan > 0 {
		s.Before = time.Now().Add(-f.olderThan)
	}
	if f.newerThan > 0 {
		s.After = time.Now().Add(-f.newerThan)
	}
	return s, errors.Join(problems...)
}

// queueNames returns the queue that the flags name, or else the cluster's dead-letter queues.
func (f deadLetterFlags) queueNames(
	cmd *cobra.Command, c *cluster.Cluster, allowSeveral bool,
) ([]rabbitmq.QueueName, error) {
	if f.queue.Name != "" {
		return []rabbitmq.QueueName{f.queue}, nil
	}
	names, err := deadletters.Find(cmd.Context(), c)
	if err != nil {
		return nil, err
	}
	if cmd.Flags().Changed("vhost") {
		names = slices.DeleteFunc(names, func(q rabbitmq.QueueName) bool { return q.VHost != f.queue.VHost })
	}
	if len(names) == 0 {
		return nil, errors.New("no dead-letter queue without consumers was found: name one with --queue")
	}
	if len(names) > 1 && !allowSeveral {
		var choices strings.Builder
		for _, q := range names {
			fmt.Fprintf(&choices, "\n  --vhost %q --queue %q", q.VHost, q.Name)
		}
		return nil, fmt.Errorf("choose a dead-letter queue:%s", &choices)
	}
	return names, nil
}

// deadLetterGroup counts the messages in a dead-letter queue that come from one queue for one reason.
type deadLetterGroup struct {
	rabbitmq.QueueName
	From     string `json:"from"`
	Reason   string `json:"reason"`
	Messages int    `json:"messages"`
	// LastHour, LastDay and Older divide the messages by their age, as far as that is known.
	LastHour int       `json:"lastHour"`
	LastDay  int       `json:"lastDay"`
	Older    int       `json:"older"`
	Oldest   time.Time `json:"oldest,omitzero"`
}

// deadLetterCounter sorts messages into groups, by their dead-letter queue, their origin and their reason.
type deadLetterCounter map[[4]string]*deadLetterGroup

func (c deadLetterCounter) add(queue rabbitmq.QueueName, m messages.Message) {
	death := deadletters.DeathOf(m)
	key := [4]string{queue.VHost, queue.Name, death.Queue, death.Reason}
	if c[key] == nil {
		c[key] = &deadLetterGroup{QueueName: queue, From: death.Queue, Reason: death.Reason, Oldest: death.Time}
	}
	group := c[key]
	group.Messages++
	switch age := time.Since(death.Time); {
	case death.Time.IsZero():
		return
	case age < time.Hour:
		group.LastHour++
	case age < 24*time.Hour:
		group.LastDay++
	default:
		group.Older++
	}
	if death.Time.Before(group.Oldest) {
		group.Oldest = death.Time
	}
}

func (c deadLetterCounter) groups() []deadLetterGroup {
	groups := []deadLetterGroup{}
	for _, key := range slices.SortedFunc(maps.Keys(c), func(a, b [4]string) int {
		return slices.Compare(a[:], b[:])
	}) {
		groups = append(groups, *c[key])
	}
	return groups
}

func printDeadLetterGroups(out io.Writer, groups []deadLetterGroup) error {
	if len(groups) == 0 {
		_, err := fmt.Fprintln(out, "There are no such messages.")
		return err
	}
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "VHOST\tQUEUE\tFROM\tREASON\tMESSAGES\t< 1 HOUR\t< 1 DAY\tOLDER\tOLDEST")
	for _, g := range groups {
		oldest := "-"
		if !g.Oldest.IsZero() {
			oldest = g.Oldest.UTC().Format(time.DateTime + " MST")
		}
		for _, text := range []string{g.VHost, g.Name, g.From, g.Reason} {
			fmt.Fprint(table, terminal.Escape(cmp.Or(text, "-")), "\t")
		}
		fmt.Fprintf(table, "%d\t%d\t%d\t%d\t%s\n", g.Messages, g.LastHour, g.LastDay, g.Older, oldest)
	}
	return table.Flush()
}

func (o *options) listDeadLetters(
	cmd *cobra.Command, queues []deadletters.Queue, chosen deadletters.Selection,
) error {
	all := []deadLetterGroup{}
	var failures []error
	for _, q := range queues {
		counter := deadLetterCounter{}
		if err := q.Look(cmd.Context(), chosen, func(m messages.Message) { counter.add(q.Name, m) }); err != nil {
			failures = append(failures, err)
			continue
		}
		all = append(all, counter.groups()...)
	}
	if len(failures) > 0 && len(all) == 0 {
		return errors.Join(failures...)
	}
	out := cmd.OutOrStdout()
	if err := o.print(out, all, func() error { return printDeadLetterGroups(out, all) }); err != nil {
		return err
	}
	return errors.Join(failures...)
}

func (o *options) showDeadLetters(
	cmd *cobra.Command, queues []deadletters.Queue, chosen deadletters.Selection,
) error {
	// The messages are printed after the queue has them back, because a pager could block the output for hours.
	found := []messages.Message{}
	err := queues[0].Look(cmd.Context(), chosen, func(m messages.Message) { found = append(found, m) })
	if err != nil {
		return err
	}
	out := cmd.OutOrStdout()
	return o.print(out, found, func() error {
		if len(found) == 0 {
			return printDeadLetterGroups(out, nil)
		}
		for _, m := range found {
			printDeadLetter(out, m)
		}
		return nil
	})
}

func printDeadLetter(out io.Writer, m messages.Message) {
	line := func(format string, args ...any) { fmt.Fprintln(out, terminal.Escape(fmt.Sprintf(format, args...))) }
	if m.Death == nil {
		line("Published to this queue, with the routing keys %q", m.RoutingKeys)
	} else {
		line("Dead-lettered by %s at %s: %s", m.Death.Queue, m.Death.Time.UTC().Format(time.DateTime+" MST"),
			m.Death.Reason)
	}
	headers, _ := m.Properties["headers"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(m.Properties)) {
		if name != "headers" {
			line("  %s: %v", name, m.Properties[name])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		value, _ := json.Marshal(headers[name]) // It was decoded from JSON.
		line("  %s: %s", name, value)
	}
	line("  Body, %s:", topology.Plural(len(m.Body), "byte"))
	for text := range strings.Lines(string(m.Body)) {
		line("    %s", strings.TrimSuffix(text, "\n"))
	}
	line("")
}

func (o *options) resendDeadLetters(
	cmd *cobra.Command, q deadletters.Queue, chosen deadletters.Selection, to string,
) error {
	var result messages.Result
	var err error
	if to == "" {
		result, err = q.Resend(cmd.Context(), chosen)
	} else {
		result, err = q.ResendTo(cmd.Context(), chosen, to)
	}
	if err != nil && result.Moved == 0 {
		return err
	}
	problems := []error{err, o.printTransfer(cmd, result, "Resent", result.Moved)}
	for _, reason := range slices.Sorted(maps.Keys(result.Kept)) {
		problems = append(problems, fmt.Errorf("%s kept %s: %s", q.Name.Name,
			topology.Plural(result.Kept[reason], "message"), reason))
	}
	if len(result.Kept) > 0 && to == "" {
		problems = append(problems, errors.New("to send messages to a queue of your choice, add --to QUEUE"))
	}
	return errors.Join(problems...)
}

func (o *options) printTransfer(cmd *cobra.Command, result messages.Result, verb string, count int) error {
	return o.print(cmd.OutOrStdout(), result, func() error {
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s %s.\n", verb, topology.Plural(count, "message"))
		return err
	})
}

// dropDeadLetters shows what is chosen, asks, and then deletes only the messages that it has shown.
func (o *options) dropDeadLetters(
	cmd *cobra.Command, q deadletters.Queue, chosen deadletters.Selection, saveFile string, yes bool,
) error {
	counter, shown := deadLetterCounter{}, deadletters.Selection{Among: map[deadletters.Digest]bool{}}
	err := q.Look(cmd.Context(), chosen, func(m messages.Message) {
		counter.add(q.Name, m)
		shown.Among[deadletters.DigestOf(m)] = true
		shown.Count++
	})
	if err != nil {
		return err
	}
	if shown.Count == 0 {
		return o.printTransfer(cmd, messages.Result{}, "Dropped", 0)
	}
	if err := printDeadLetterGroups(cmd.ErrOrStderr(), counter.groups()); err != nil {
		return err
	}
	if err := confirm(cmd, yes, "These messages will be deleted permanently."); err != nil {
		return err
	}
	var save func([]messages.Message) error
	if saveFile != "" {
		file, err := os.OpenFile(saveFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		if err != nil {
			return err
		}
		defer file.Close()
		save = func(batch []messages.Message) error { return appendMessages(file, batch) }
	}
	result, err := q.Drop(cmd.Context(), shown, save)
	if err != nil && result.Removed == 0 {
		return err
	}
	return errors.Join(o.printTransfer(cmd, result, "Dropped", result.Removed), err)
}

// appendMessages writes messages as lines of JSON, and waits until they are on the disk.
func appendMessages(file *os.File, batch []messages.Message) error {
	encoder := json.NewEncoder(file)
	for _, m := range batch {
		if err := encoder.Encode(m); err != nil {
			return err
		}
	}
	return file.Sync()
}
