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
	"warren/operate/shovel"
	"warren/topology"
)

// letterFlags say which dead letters a command is about.
type letterFlags struct {
	queue                rabbitmq.QueueName
	selection            shovel.Selection
	olderThan, newerThan time.Duration
	all                  bool
}

// letterFunc is what a command does with some dead-letter queues.
type letterFunc = func(cmd *cobra.Command, queues []shovel.DeadLetters, chosen shovel.Selection) error

func newDeadLetters(opts *options) *cobra.Command {
	var yes bool
	var save string
	drop := opts.letterCommand("drop", "Delete dead letters",
		func(cmd *cobra.Command, queues []shovel.DeadLetters, chosen shovel.Selection) error {
			return opts.dropLetters(cmd, queues[0], chosen, save, yes)
		})
	drop.Flags().StringVar(&save, "save", "", "append them to `FILE` first, as lines of JSON")
	drop.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	cmd := &cobra.Command{
		Use:   "dead-letters",
		Short: "Look at dead letters, send them back to their queues, or delete them",
		Long: "Look at dead letters, send them back to the queues that they died in, or delete them. Looking " +
			"uses\nup no delivery limit. A command that is killed loses no message, but may resend some " +
			"twice.",
		Example: "  warren dead-letters list\n  warren dead-letters resend --from orders --reason rejected",
	}
	cmd.AddCommand(
		opts.letterCommand("list", "Count dead letters by queue, reason and age", opts.listLetters),
		opts.letterCommand("show", "Print the headers and bodies of dead letters", opts.showLetters),
		opts.letterCommand("resend", "Move dead letters back to the queues that they died in", opts.resendLetters),
		drop)
	return cmd
}

func (o *options) letterCommand(name, short string, run letterFunc) *cobra.Command {
	var f letterFlags
	removes := name == "resend" || name == "drop"
	cmd := &cobra.Command{
		Use: name, Short: short, Args: cobra.NoArgs,
		RunE: o.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) (err error) {
			if err := errors.Join(notNegative("count", f.selection.Count), notNegative("older-than", f.olderThan),
				notNegative("newer-than", f.newerThan)); err != nil {
				return err
			}
			if reason := f.selection.Reason; reason != "" && !slices.Contains(reasons, reason) {
				return fmt.Errorf("--reason %s: must be one of %s", reason, strings.Join(reasons, ", "))
			}
			if f.olderThan > 0 {
				f.selection.Before = time.Now().Add(-f.olderThan)
			}
			if f.newerThan > 0 {
				f.selection.After = time.Now().Add(-f.newerThan)
			}
			if removes && !f.all && reflect.ValueOf(f.selection).IsZero() {
				return errors.New("choose dead letters by --from, --reason, --id, --older-than, --newer-than or " +
					"--count, or take --all")
			}
			names := []rabbitmq.QueueName{f.queue}
			if f.queue.Name == "" {
				if names, err = shovel.FindDeadLetters(cmd.Context(), c); err != nil {
					return err
				}
			}
			var queues []shovel.DeadLetters
			var flags []string
			for _, q := range names {
				if q.VHost == f.queue.VHost || !cmd.Flags().Changed("vhost") {
					queues = append(queues, shovel.DeadLetters{Cluster: c, Queue: q, Progress: cmd.ErrOrStderr()})
					flags = append(flags, fmt.Sprintf("\n  --vhost %q --queue %q", q.VHost, q.Name))
				}
			}
			if len(queues) == 0 {
				return errors.New("no dead-letter queue without consumers was found: name one by --queue")
			}
			if len(queues) > 1 && name != "list" {
				return fmt.Errorf("choose a dead-letter queue:%s", strings.Join(flags, ""))
			}
			return run(cmd, queues, f.selection)
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&f.queue.Name, "queue", "", "`NAME` of the dead-letter queue (default: those found)")
	flags.StringVar(&f.queue.VHost, "vhost", topology.DefaultVirtualHost, "its virtual host")
	flags.StringVar(&f.selection.Queue, "from", "", "only those that died in `QUEUE`")
	flags.StringVar(&f.selection.Reason, "reason", "",
		"only those with a `REASON`: "+strings.Join(reasons, ", "))
	flags.StringArrayVar(&f.selection.IDs, "id", nil, "only the message with an `ID`; may be given many times")
	flags.DurationVar(&f.olderThan, "older-than", 0, "only those that died longer ago")
	flags.DurationVar(&f.newerThan, "newer-than", 0, "only those that died more recently")
	flags.IntVar(&f.selection.Count, "count", map[string]int{"show": 10}[name],
		"only the first so many; 0 for all")
	if removes {
		flags.BoolVar(&f.all, "all", false, "all of them")
	}
	complete(cmd, "reason", cobra.FixedCompletions(reasons, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// reasons are RabbitMQ's for the death of a message.
var reasons = []string{"rejected", "expired", "maxlen", "delivery_limit"}

// letterGroup counts the letters in a dead-letter queue that died in one queue for one reason.
type letterGroup struct {
	rabbitmq.QueueName
	From   string `json:"from"`
	Reason string `json:"reason"`
	// Of these, some died less than an hour ago, less than a day ago, or before. The others name no death.
	Messages int       `json:"messages"`
	LastHour int       `json:"lastHour"`
	LastDay  int       `json:"lastDay"`
	Older    int       `json:"older"`
	Oldest   time.Time `json:"oldest,omitzero"`
}

// countLetters returns the groups of the chosen letters in a queue, and a selection of just these letters.
func countLetters(
	cmd *cobra.Command, q shovel.DeadLetters, chosen shovel.Selection,
) ([]letterGroup, shovel.Selection, error) {
	groups, seen := map[[2]string]letterGroup{}, map[shovel.Digest]bool{}
	outcome, err := q.Look(cmd.Context(), chosen, func(l shovel.Letter) {
		if cmd.Name() == "drop" { // they take memory
			seen[l.Digest()] = true
		}
		key := [2]string{l.Queue, l.Reason}
		g := cmp.Or(groups[key], letterGroup{QueueName: q.Queue, From: l.Queue, Reason: l.Reason, Oldest: l.Died})
		g.Messages++
		switch age := time.Since(l.Died); {
		case l.Died.IsZero():
		case age < time.Hour:
			g.LastHour++
		case age < 24*time.Hour:
			g.LastDay++
		default:
			g.Older++
		}
		if l.Died.Before(g.Oldest) {
			g.Oldest = l.Died
		}
		groups[key] = g
	})
	return slices.SortedFunc(maps.Values(groups), func(a, b letterGroup) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Reason, b.Reason))
	}), shovel.Selection{Among: seen, Count: outcome.Done}, err
}

func printGroups(out io.Writer, groups []letterGroup) error {
	if len(groups) == 0 {
		_, err := fmt.Fprintln(out, "There are no such dead letters.")
		return err
	}
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "VHOST\tQUEUE\tDIED IN\tREASON\tMESSAGES\t< 1 HOUR\t< 1 DAY\tOLDER\tOLDEST")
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

func (o *options) listLetters(
	cmd *cobra.Command, queues []shovel.DeadLetters, chosen shovel.Selection,
) error {
	all, problems := []letterGroup{}, error(nil)
	for _, q := range queues {
		groups, _, err := countLetters(cmd, q, chosen)
		if problems = errors.Join(problems, err); err == nil {
			all = append(all, groups...)
		}
	}
	if problems != nil && len(all) == 0 {
		return problems
	}
	out := cmd.OutOrStdout()
	return errors.Join(o.print(out, all, func() error { return printGroups(out, all) }), problems)
}

func (o *options) showLetters(
	cmd *cobra.Command, queues []shovel.DeadLetters, chosen shovel.Selection,
) error {
	// They are printed when the queue has them back: a pager would hold them, and a closed pipe end the command.
	letters, out := []shovel.Letter{}, cmd.OutOrStdout()
	_, err := queues[0].Look(cmd.Context(), chosen, func(l shovel.Letter) { letters = append(letters, l) })
	if err != nil {
		return err
	}
	return o.print(out, letters, func() error {
		if len(letters) == 0 {
			return printGroups(out, nil)
		}
		for _, l := range letters {
			printLetter(out, l)
		}
		return nil
	})
}

func printLetter(out io.Writer, l shovel.Letter) {
	line := func(format string, args ...any) { fmt.Fprintln(out, terminal.Escape(fmt.Sprintf(format, args...))) }
	if l.Queue == "" {
		line("Published to this queue")
	} else {
		line("Died in %s at %s: %s", l.Queue, l.Died.UTC().Format(time.DateTime+" MST"), l.Reason)
	}
	for field, value := range reflect.ValueOf(l.Message).Fields() {
		if field.Name != "Headers" && field.Name != "Body" && !value.IsZero() {
			line("  %s: %v", field.Name, value)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.Message.Headers)) {
		value, _ := json.Marshal(l.Message.Headers[name]) // what JSON lacks is left out
		line("  %s: %s", name, value)
	}
	line("  Body, %s:", topology.Plural(len(l.Message.Body), "byte"))
	for text := range strings.Lines(string(l.Message.Body)) {
		line("    %s", strings.TrimSuffix(text, "\n"))
	}
	line("")
}

func (o *options) resendLetters(
	cmd *cobra.Command, queues []shovel.DeadLetters, chosen shovel.Selection,
) error {
	outcome, err := queues[0].Resend(cmd.Context(), chosen)
	for _, queue := range slices.Sorted(maps.Keys(outcome.Left)) {
		why := fmt.Sprintf("the queue %q is gone, is full, or does not run", queue)
		if queue == "" {
			why = "no header x-death names a queue"
		}
		err = errors.Join(err, fmt.Errorf("%d stay in %s: %s", outcome.Left[queue], queues[0].Queue.Name, why))
	}
	return errors.Join(o.printOutcome(cmd, "Resent", outcome), err)
}

func (o *options) printOutcome(cmd *cobra.Command, verb string, outcome shovel.Outcome) error {
	return o.print(cmd.OutOrStdout(), outcome, func() error {
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s %s.\n", verb, topology.Plural(outcome.Done, "dead letter"))
		return err
	})
}

func (o *options) dropLetters(
	cmd *cobra.Command, q shovel.DeadLetters, chosen shovel.Selection, save string, yes bool,
) error {
	groups, chosen, err := countLetters(cmd, q, chosen)
	if err != nil || chosen.Count == 0 {
		return cmp.Or(err, o.printOutcome(cmd, "Dropped", shovel.Outcome{}))
	}
	err = printGroups(cmd.ErrOrStderr(), groups)
	if err := cmp.Or(err, confirm(cmd, yes, "These are deleted from the queue for good.")); err != nil {
		return err
	}
	file, err := os.OpenFile(cmp.Or(save, os.DevNull), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	outcome, err := q.Drop(cmd.Context(), chosen, func(letters []shovel.Letter) (err error) {
		if save == "" {
			return nil
		}
		for _, l := range letters {
			err = cmp.Or(err, json.NewEncoder(file).Encode(l))
		}
		return cmp.Or(err, file.Sync())
	})
	return errors.Join(o.printOutcome(cmd, "Dropped", outcome), err)
}
