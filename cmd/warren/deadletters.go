package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/deadletters"
	"warren/operate/messages"
	"warren/topology"
)

const (
	// defaultShownMessages is the number of messages that are printed unless the user passes --count.
	defaultShownMessages = 10
	noMatches            = "No matching messages were found."
)

// deadLetterFlags select the messages that a dead-letters subcommand works on.
type deadLetterFlags struct {
	// queue is the dead-letter queue. Its name is empty if the queue is to be detected automatically.
	queue rabbitmq.QueueName
	// selection contains the filters other than age. buildSelection adds olderThan and newerThan to it.
	selection            deadletters.Selection
	olderThan, newerThan time.Duration
}

// deadLetterFunc implements a dead-letters subcommand. It gets exactly one queue, unless it only counts
// messages.
type deadLetterFunc = func(cmd *cobra.Command, queues []deadletters.Queue,
	selection deadletters.Selection) error

func newDeadLetters(opts *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dead-letters (list | resend | delete | load)",
		Short: "Inspect, resend or delete dead-lettered messages",
		Long: `Inspect dead-lettered messages, send them back to their original queues, or delete them.

A message that is waiting in a delay queue, or that has returned from there to its work queue, is being
retried. It does not count as a dead letter.

Inspecting messages does not count against their delivery limit. If a command is killed, no message
is lost, but some may be resent twice.`,
		Example: `  # See which queues have dead-lettered messages, and why
  warren dead-letters list

  # Send the messages that consumers of "orders" rejected back to that queue
  warren dead-letters resend --from orders --reason rejected`,
	}
	addSubcommands(cmd, newDeadLettersList(opts), newDeadLettersResend(opts), newDeadLettersDelete(opts),
		newDeadLettersLoad(opts))
	return cmd
}

func newDeadLettersList(opts *options) *cobra.Command {
	var printMessages bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "Count dead-lettered messages by queue, reason and age, or print them",
		Long: `Count the messages in the dead-letter queues, grouped by the queue that dead-lettered them and by the
reason. The messages stay in their queues.

With --messages, print the properties, headers and bodies of the messages in one dead-letter queue
instead. --count then defaults to 10.`,
		Example: `  # Summarize all dead-letter queues
  warren dead-letters list

  # Count only the messages that "orders" dead-lettered in the last hour
  warren dead-letters list --from orders --newer-than 1h

  # Print three messages that exceeded their delivery limit
  warren dead-letters list --messages --reason delivery_limit --count 3`,
	}
	cmd.Flags().BoolVar(&printMessages, "messages", false, "print the messages instead of counting them")
	return opts.deadLetterCommand(cmd,
		func(cmd *cobra.Command, queues []deadletters.Queue, selection deadletters.Selection) error {
			if !printMessages {
				return opts.listDeadLetters(cmd, queues, selection)
			}
			if !cmd.Flags().Changed("count") {
				selection.Count = defaultShownMessages
			}
			return opts.showDeadLetters(cmd, queues, selection)
		})
}

func newDeadLettersResend(opts *options) *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:   "resend",
		Short: "Move messages back to the queues that dead-lettered them",
		Long: `Move dead-lettered messages back to the queues that dead-lettered them, or to the queue given by --to.

You must select the messages with at least one filter, or pass --all.`,
		Example: `  # Retry the messages that consumers of "orders" rejected
  warren dead-letters resend --from orders --reason rejected

  # Move everything from an application's own error queue to "orders"
  warren dead-letters resend --queue orders_error --to orders --all`,
	}
	cmd.Flags().StringVar(&to, "to", "",
		"move the messages to this `QUEUE` instead (required for messages without an x-death header)")
	return opts.deadLetterCommand(cmd,
		func(cmd *cobra.Command, queues []deadletters.Queue, selection deadletters.Selection) error {
			return opts.resendDeadLetters(cmd, queues[0], selection, to)
		})
}

func newDeadLettersDelete(opts *options) *cobra.Command {
	var yes bool
	var saveFile string
	cmd := &cobra.Command{
		Use:   "delete",
		Short: "Delete dead-lettered messages",
		Long: `Delete dead-lettered messages permanently. The command shows a summary of the selected messages and
asks for confirmation first. It never deletes a message that was not dead-lettered, or that is being
retried. "warren dead-letters load" brings back the messages that --save has written.

You must select the messages with at least one filter, or pass --all.`,
		Example: `  # Delete the messages that were dead-lettered more than 30 days ago
  warren dead-letters delete --older-than 720h

  # Delete all messages without a prompt, but keep a copy in a file
  warren dead-letters delete --all --save deleted.jsonl --yes`,
	}
	cmd.Flags().StringVar(&saveFile, "save", "",
		"append the messages to `FILE` as JSON lines before deleting them")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return opts.deadLetterCommand(cmd,
		func(cmd *cobra.Command, queues []deadletters.Queue, selection deadletters.Selection) error {
			return opts.deleteDeadLetters(cmd, queues[0], selection, saveFile, yes)
		})
}

func newDeadLettersLoad(opts *options) *cobra.Command {
	var loader deadletters.Loader
	cmd := &cobra.Command{
		Use:   "load FILE",
		Short: "Put saved messages back into the queue that they were deleted from",
		Long: `Add the messages in a file that "warren dead-letters delete --save" has written to the queue
that they were deleted from, or to the queue given by --queue. They keep their bodies, routing keys,
properties and headers. No message is added unless all of them are valid and fit into the queue.

If you run the command again with the same file, it skips the messages that it has already added, unless
they have been purged, deleted or resent since.`,
		Example: `  # Undo a deletion
  warren dead-letters load deleted.jsonl

  # Hand the saved messages to the consumers of "orders"
  warren dead-letters load deleted.jsonl --queue orders`,
		Args: cobra.ExactArgs(1),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, args []string) error {
			if cmd.Flags().Changed("vhost") && loader.Queue.Name == "" {
				return usageErrorf("--vhost needs --queue")
			}
			loader.Broker = messages.OnCluster(c)
			defer loader.Broker.Close()
			loader.Path, loader.Progress = args[0], progress.To(cmd.ErrOrStderr())
			return opts.loadDeadLetters(cmd, loader)
		}),
	}
	cmd.Flags().StringVar(&loader.Queue.Name, "queue", "",
		"add the messages to the queue with this `NAME` (required if the file does not record their queue)")
	cmd.Flags().StringVar(&loader.Queue.VHost, "vhost", topology.DefaultVirtualHost,
		"virtual host of the queue named by --queue")
	cmd.Flags().BoolVar(&loader.Again, "again", false, "also add the messages that an earlier run has added")
	return cmd
}

// deadLetterCommand adds the selection flags to cmd and makes it call run. It returns cmd.
func (o *options) deadLetterCommand(cmd *cobra.Command, run deadLetterFunc) *cobra.Command {
	var f deadLetterFlags
	name := cmd.Name()

	cmd.Args = cobra.NoArgs
	cmd.RunE = o.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
		selection, err := f.buildSelection()
		if err != nil {
			return err
		}
		onlyCounts := name == "list" && cmd.Flag("messages").Value.String() == "false"
		choice := deadletters.Choice{
			Queue: f.queue, OnlyVHost: cmd.Flags().Changed("vhost"), AllowSeveral: onlyCounts,
		}
		broker := messages.OnCluster(c)
		defer broker.Close()
		queues, err := deadletters.Choose(cmd.Context(), c, broker, choice, progress.To(cmd.ErrOrStderr()))
		if err != nil {
			return err
		}
		return run(cmd, queues, selection)
	})

	flags := cmd.Flags()
	flags.StringVar(&f.queue.Name, "queue", "",
		"`NAME` of the dead-letter queue (default: detected automatically)")
	flags.StringVar(&f.queue.VHost, "vhost", topology.DefaultVirtualHost,
		"virtual host of the dead-letter queue")
	flags.StringVar(&f.selection.Queue, "from", "", "select messages that were dead-lettered by `QUEUE`")
	flags.StringVar(&f.selection.Reason, "reason", "",
		"select messages that were dead-lettered for this `REASON`: "+strings.Join(messages.DeathReasons, ", "))
	flags.StringArrayVar(&f.selection.IDs, "id", nil, "select the message with this `ID` (can be repeated)")
	flags.DurationVar(&f.olderThan, "older-than", 0,
		"select messages that were dead-lettered more than this long ago")
	flags.DurationVar(&f.newerThan, "newer-than", 0,
		"select messages that were dead-lettered less than this long ago")
	flags.IntVar(&f.selection.Count, "count", 0,
		"select at most `N` messages of each queue, or 0 for no limit")
	if name != "list" {
		flags.BoolVar(&f.selection.All, "all", false, "select all messages")
	}
	registerCompletion(cmd, "reason",
		cobra.FixedCompletions(messages.DeathReasons, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// buildSelection validates the flags and returns the selection that they describe.
func (f deadLetterFlags) buildSelection() (deadletters.Selection, error) {
	s := f.selection
	problems := []error{
		checkNotNegative("count", s.Count), checkNotNegative("older-than", f.olderThan),
		checkNotNegative("newer-than", f.newerThan),
	}
	if s.Reason != "" && !slices.Contains(messages.DeathReasons, s.Reason) {
		problems = append(problems,
			usageErrorf("--reason %s: must be one of %s", s.Reason, strings.Join(messages.DeathReasons, ", ")))
	}
	if f.olderThan > 0 {
		s.Before = time.Now().Add(-f.olderThan)
	}
	if f.newerThan > 0 {
		s.After = time.Now().Add(-f.newerThan)
	}
	return s, errors.Join(problems...)
}

func printDeadLetterGroups(out io.Writer, groups []deadletters.Group) error {
	if len(groups) == 0 {
		_, err := fmt.Fprintln(out, noMatches)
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
	cmd *cobra.Command, queues []deadletters.Queue, selection deadletters.Selection,
) error {
	all := []deadletters.Group{}
	var failures []error
	for _, q := range queues {
		groups, err := q.Summarize(cmd.Context(), selection)
		if err != nil {
			failures = append(failures, err)
		}
		all = append(all, groups...)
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
	cmd *cobra.Command, queues []deadletters.Queue, selection deadletters.Selection,
) error {
	// Inspect holds the messages while it runs, and then returns them to the queue. Print them only
	// afterwards, because a pager could block the output for hours.
	matches := []messages.Message{}
	err := queues[0].Inspect(cmd.Context(), selection, func(m messages.Message) { matches = append(matches, m) })
	if err != nil && len(matches) == 0 {
		return err
	}
	return errors.Join(o.printMessages(cmd.OutOrStdout(), matches, noMatches), err)
}

// printMessages prints the properties, headers and bodies of messages, or the line ifNone.
func (o *options) printMessages(out io.Writer, all []messages.Message, ifNone string) error {
	return o.print(out, all, func() error {
		if len(all) == 0 {
			_, err := fmt.Fprintln(out, ifNone)
			return err
		}
		for _, m := range all {
			printMessage(out, m)
		}
		return nil
	})
}

func printMessage(out io.Writer, m messages.Message) {
	printLine := func(format string,
		args ...any) {
		fmt.Fprintln(out, terminal.Escape(fmt.Sprintf(format, args...)))
	}
	if m.Death == nil {
		printLine("Published to this queue, with the routing keys %q", m.RoutingKeys)
	} else {
		printLine("Dead-lettered by %s at %s: %s", m.Death.Queue, m.Death.Time.UTC().Format(time.DateTime+" MST"),
			m.Death.Reason)
	}
	headers, _ := m.Properties["headers"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(m.Properties)) {
		if name != "headers" {
			printLine("  %s: %v", name, m.Properties[name])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		value, _ := json.Marshal(headers[name]) // This cannot fail, because the value was decoded from JSON.
		printLine("  %s: %s", name, value)
	}
	printLine("  Body, %s:", english.Plural(len(m.Body), "byte"))
	for text := range strings.Lines(string(m.Body)) {
		printLine("    %s", strings.TrimSuffix(text, "\n"))
	}
	printLine("")
}

func (o *options) resendDeadLetters(
	cmd *cobra.Command, q deadletters.Queue, selection deadletters.Selection, to string,
) error {
	var result messages.Result
	var err error
	if to == "" {
		result, err = q.Resend(cmd.Context(), selection)
	} else {
		result, err = q.ResendTo(cmd.Context(), selection, to)
	}
	if err != nil && result.Moved == 0 {
		return err
	}
	printErr := o.printMessageCount(cmd, result, "Resent", result.Moved)
	problems := []error{err, printErr, keptError(q.Name.Name, result)}
	if len(result.Kept) > 0 && to == "" {
		problems = append(problems, errors.New("to send messages to a queue of your choice, add --queue and --to"))
	}
	return errors.Join(problems...)
}

// keptError describes the messages that are still in a queue or file. It returns nil if there are none.
func keptError(place string, result messages.Result) error {
	var problems []error
	for _, reason := range slices.Sorted(maps.Keys(result.Kept)) {
		problems = append(problems, fmt.Errorf("%s still contains %s: %s", terminal.Escape(place),
			english.Plural(result.Kept[reason], "message"), reason))
	}
	return errors.Join(problems...)
}

// printMessageCount prints the result of resending or dropping messages, such as "Resent 3 messages".
func (o *options) printMessageCount(
	cmd *cobra.Command, result messages.Result, verb string, count int,
) error {
	return o.print(cmd.OutOrStdout(), result, func() error {
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s %s.\n", verb, english.Plural(count, "message"))
		return err
	})
}

func (o *options) deleteDeadLetters(
	cmd *cobra.Command, q deadletters.Queue, selection deadletters.Selection, saveFile string, yes bool,
) error {
	result, err := q.Delete(cmd.Context(), selection, saveFile, func(groups []deadletters.Group) error {
		if err := printDeadLetterGroups(cmd.ErrOrStderr(), groups); err != nil {
			return err
		}
		if saveFile != "" {
			return confirm(cmd, yes, fmt.Sprintf("These messages will be saved in %q, and then deleted.", saveFile))
		}
		return confirm(cmd, yes, "These messages will be deleted permanently.")
	})
	if err != nil && result.Removed == 0 {
		return err
	}
	printErr := o.printMessageCount(cmd, result, "Deleted", result.Removed)
	// Leaving other messages alone is only an error if the selection contains nothing else.
	keptErr := keptError(q.Name.Name, result)
	if keptErr != nil && result.Removed > 0 {
		cmd.PrintErrln(keptErr)
		keptErr = nil
	}
	return errors.Join(printErr, err, keptErr)
}

func (o *options) loadDeadLetters(cmd *cobra.Command, loader deadletters.Loader) error {
	result, err := loader.Load(cmd.Context())
	if err != nil && result.Moved == 0 {
		return err
	}
	printErr := o.printMessageCount(cmd, result, "Loaded", result.Moved)
	if result.Skipped > 0 {
		cmd.PrintErrf("Skipped %s that an earlier run has added. To add them once more, pass --again.\n",
			english.Plural(result.Skipped, "message"))
	}
	if err != nil || len(result.Kept) > 0 {
		err = errors.Join(err, keptError(loader.Path, result),
			errors.New("to load the remaining messages, run the command again"))
	}
	return errors.Join(printErr, err)
}
