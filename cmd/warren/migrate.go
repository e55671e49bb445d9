package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/migrate"
)

// oldPasswordVariable is the environment variable for the password of the old cluster's administrator.
const oldPasswordVariable = "WARREN_FROM_PASSWORD"

// oldClusterFlags identify the cluster to import or migrate from.
type oldClusterFlags struct {
	// managementURLs contains the URLs of the old cluster's management API (--from).
	managementURLs []string
	// caFile is the path of the old cluster's CA certificate (--ca).
	caFile string
}

func (f *oldClusterFlags) register(flags *pflag.FlagSet) {
	flags.StringArrayVar(&f.managementURLs, "from", nil,
		"`URL` of the old cluster's management API, including an "+
			"administrator's username, such as https://admin@old.example.com:15671 (repeat for each node; the "+
			"password is read from "+oldPasswordVariable+" or prompted for)")
	flags.StringVar(&f.caFile, "ca", "", "PEM `FILE` with the CA certificate of the old cluster")
}

// parseURLs parses the values of a URL flag. Its errors never include a URL, which could contain a
// password.
func parseURLs(flag string, values []string, schemes ...string) (urls []*url.URL, err error) {
	for _, text := range values {
		u, err := url.Parse(text)
		if err != nil || u.Hostname() == "" || !slices.Contains(schemes, u.Scheme) {
			return nil, usageErrorf("--%s must be a URL that begins with %s://", flag,
				strings.Join(schemes, ":// or "))
		}
		if _, hasPassword := u.User.Password(); hasPassword {
			return nil, usageErrorf("--%s contains a password, which other users of this machine can see: remove "+
				"it, and enter it at the prompt or set %s", flag, oldPasswordVariable)
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// readDefinitions reads the old cluster's definitions. It also returns the contents of the --ca file, if any.
func (f oldClusterFlags) readDefinitions(cmd *cobra.Command) (old *live.State, ca string, err error) {
	urls, err := parseURLs("from", f.managementURLs, "http", "https")
	if err != nil {
		return nil, "", err
	}
	if len(urls) == 0 || urls[0].User.Username() == "" {
		return nil, "",
			errors.New("specify the old cluster and its administrator, as in --from http://admin@HOST:15672")
	}

	remote := live.Remote{URLs: urls, Username: urls[0].User.Username()}
	if f.caFile != "" {
		text, err := os.ReadFile(f.caFile)
		if err != nil {
			return nil, "", fmt.Errorf("--ca: %w", err)
		}
		remote.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		if !remote.TLS.RootCAs.AppendCertsFromPEM(text) {
			return nil, "", errors.New("--ca: the file contains no PEM certificate")
		}
		ca = string(text)
	}
	remote.Password, err = readOldPassword(cmd, urls[0])
	if err != nil {
		return nil, "", err
	}
	old, err = remote.Read(cmd.Context())
	return old, ca, err
}

// readOldPassword returns the password for the user in a URL, from the environment or from a prompt.
func readOldPassword(cmd *cobra.Command, from *url.URL) (string, error) {
	if password := os.Getenv(oldPasswordVariable); password != "" {
		return password, nil
	}
	if !terminal.Is(os.Stdin) {
		return "", fmt.Errorf("set %s to the password of %s", oldPasswordVariable, from.User.Username())
	}
	cmd.PrintErrf("Password for %s at %s: ", from.User.Username(), from.Host)
	password, err := term.ReadPassword(int(os.Stdin.Fd()))
	cmd.PrintErrln()
	return string(password), err
}

// migrateCommand holds the flags of `warren migrate` and its subcommands.
type migrateCommand struct {
	*options
	old oldClusterFlags
	// amqpURLs contains the URLs at which the stack's nodes can reach the old cluster (--amqp).
	amqpURLs []string
	// follow keeps `warren migrate start` running until nothing is left to move.
	follow bool
	// migrationOptions contains the flags that are passed on to the migration.
	migrationOptions migrate.Options
}

func newMigrate(opts *options) *cobra.Command {
	c := &migrateCommand{options: opts}
	command := &cobra.Command{
		Use:   "migrate (plan | start | status | finish | abort) --from URL",
		Short: "Migrate another cluster into this stack while it is in use (experimental)",
		Long: `Migrate the users, queues and messages of a running cluster into this stack, while messages keep
flowing.

This command is experimental, because it infers the behavior of your applications from what RabbitMQ
reports about them. Rehearse the migration with the same applications in a test environment first.

Run "warren migrate plan", and then "warren migrate start --follow". While that is running, point your
consumers at the new cluster, and then your producers. When it exits, run "warren migrate finish".

A message leaves the old cluster only after the stack has confirmed it. Some messages may be delivered
twice, or out of order. You can interrupt any step and run it again.

Messages can still be lost or left behind. They can expire or overflow while their queue waits to be
moved, a full queue in the stack can drop them, and those that arrive after "finish" stay in the old
cluster. The messages of streams, exclusive and auto-delete queues, and delayed-message exchanges are
not moved. Messages that were published with AMQP 1.0 or MQTT can lose properties. Check that the old
queues are empty before you delete that cluster. See docs/migration.md for the details.`,
		Example: `  # 1. Review what will be migrated
  warren migrate plan --from http://admin@old.example.com:15672

  # 2. Move the messages, while you switch your consumers and then your producers
  warren migrate start --follow --from http://admin@old.example.com:15672

  # 3. Disconnect the clusters
  warren migrate finish --from http://admin@old.example.com:15672`,
	}
	c.old.register(command.PersistentFlags())
	command.PersistentFlags().StringArrayVar(&c.amqpURLs, "amqp", nil,
		"AMQP `URL` at which the stack's nodes can reach the old cluster (repeat for each node; default: the "+
			"--from hosts on port 5672, or 5671 with TLS)")
	addSubcommands(command, c.newPlan(), c.newStart(), c.newStatus(), c.newFinish(), c.newAbort())
	return command
}

func (c *migrateCommand) newPlan() *cobra.Command {
	return &cobra.Command{
		Use:   "plan",
		Short: "Show what a migration would change, and what it cannot move",
		Long: `Show the definitions that a migration would add to the stack, the adjustments that they need, and
anything that cannot be preserved.`,
		Example: `  # Review the migration of a cluster that uses TLS
  warren migrate plan --from https://admin@old.example.com:15671 --ca old-ca.pem`,
		Args: cobra.NoArgs,
		RunE: c.withMigration(c.plan),
	}
}

func (c *migrateCommand) newStart() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "start",
		Short: "Declare the definitions, and link the queues whose consumers have moved",
		Long: `Declare the old cluster's definitions in the stack, and link each queue whose consumers have moved to
the stack. A link is a shovel that moves the queue's messages from the old cluster to the new one.

Run the command again after more consumers have moved, or use --follow to keep it running.`,
		Example: `  # Keep linking queues as their consumers move
  warren migrate start --follow --from http://admin@old.example.com:15672

  # Also link a queue that has no consumers
  warren migrate start --move audit --from http://admin@old.example.com:15672`,
		Args: cobra.NoArgs,
		RunE: c.withMigration(c.start),
	}
	flags := cmd.Flags()
	flags.BoolVar(&c.follow, "follow", false,
		"keep linking queues as their consumers move, until nothing is left to move")
	flags.StringArrayVar(&c.migrationOptions.Move, "move", nil,
		"link this `QUEUE` as soon as it has no consumers in the old cluster, even if it would not be linked "+
			"automatically (can be repeated)")
	flags.BoolVar(&c.migrationOptions.MoveAll, "move-all", false, "apply --move to every queue")
	flags.BoolVar(&c.migrationOptions.AcceptChanges, "accept-changes", false,
		"start even if the plan lists something that cannot be preserved")
	return cmd
}

func (c *migrateCommand) newStatus() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the progress of a migration",
		Long: `Show the messages, consumers and incoming message rate of each queue in both clusters, and list what
is left to do before the migration can finish.`,
		Example: `  # See which queues and clients still use the old cluster
  warren migrate status --from http://admin@old.example.com:15672`,
		Args: cobra.NoArgs,
		RunE: c.withMigration(c.status),
	}
}

func (c *migrateCommand) newFinish() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "finish",
		Short: "Remove the links once the old cluster has no messages and no clients",
		Long: `Complete the migration by removing the links between the clusters. The command refuses if the old
cluster still has messages or clients. The old cluster keeps its own definitions.`,
		Example: `  # Complete the migration
  warren migrate finish --from http://admin@old.example.com:15672

  # Complete it, but leave the messages of one queue in the old cluster
  warren migrate finish --leave debug-log --from http://admin@old.example.com:15672`,
		Args: cobra.NoArgs,
		RunE: c.withMigration(c.finish),
	}
	cmd.Flags().StringArrayVar(&c.migrationOptions.Leave, "leave", nil,
		"leave the messages of the queue, stream or exchange with this `NAME` in the old cluster (can be repeated)")
	cmd.Flags().BoolVar(&c.migrationOptions.Force, "force", false,
		"finish even if the old cluster still has messages or clients, or is unreachable")
	return cmd
}

func (c *migrateCommand) newAbort() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "abort",
		Short: "Cancel a migration and move the messages back",
		Long: `Cancel the migration. The command moves the messages back to the old cluster, and removes the
definitions that "warren migrate start" declared.`,
		Example: `  # Return to the old cluster
  warren migrate abort --from http://admin@old.example.com:15672`,
		Args: cobra.NoArgs,
		RunE: c.withMigration(c.abort),
	}
	cmd.Flags().BoolVar(&c.migrationOptions.AcceptChanges, "accept-changes", false,
		"abort even if some messages would be altered or would stay in the stack")
	return cmd
}

// withMigration returns a RunE function that connects to both clusters and then calls run.
func (c *migrateCommand) withMigration(
	run func(*cobra.Command, *migrate.Migration) error,
) func(*cobra.Command, []string) error {
	return c.withCluster(func(cmd *cobra.Command, stack *cluster.Cluster, _ []string) error {
		m, err := c.connect(cmd, stack)
		if err != nil {
			return err
		}
		return run(cmd, m)
	})
}

// connect reads the definitions of both clusters, and returns the migration between them. With `finish
// --force`, it continues even if the old cluster is unreachable.
func (c *migrateCommand) connect(cmd *cobra.Command, stack *cluster.Cluster) (*migrate.Migration, error) {
	amqp, err := parseURLs("amqp", c.amqpURLs, "amqp", "amqps")
	if err != nil {
		return nil, err
	}
	management, err := parseURLs("from", c.old.managementURLs, "http", "https")
	if err != nil {
		return nil, err
	}
	old, ca, err := c.old.readDefinitions(cmd)
	if err != nil && !c.migrationOptions.Tolerates(err) {
		return nil, err
	}
	if err != nil {
		// The migration's user is left behind in the old cluster, because `finish --force` cannot reach it there.
		cmd.PrintErrf("warning: cannot remove the user %s from the old cluster: %v\n", definitions.MigrationName,
			err)
	}
	state, err := live.Read(cmd.Context(), stack)
	if err != nil {
		return nil, err
	}
	return &migrate.Migration{
		Old: old, New: state, Stack: stack, AMQP: migrate.AMQPAddresses(amqp, management), CA: ca,
		Options: c.migrationOptions, Validator: newValidator(cmd, stack),
		Progress: withTimestamps(progress.To(cmd.ErrOrStderr())),
	}, nil
}

// withTimestamps returns a progress function that prefixes each line with the time of day. It drops a line
// that repeats the previous one.
func withTimestamps(report progress.Func) progress.Func {
	var previous string
	return func(line string) {
		if line != previous {
			report.Printf("%s %s", time.Now().Format(time.TimeOnly), line)
		}
		previous = line
	}
}

// printPlan prints a plan, even one that came with an error, unless it could not be computed at all. In the
// text format, printDetails adds to the summary.
func (c *migrateCommand) printPlan(w io.Writer, plan migrate.Plan, printDetails func() error) error {
	if plan.Application == nil {
		return nil
	}
	return c.print(w, plan, func() error {
		printNotes(w, plan.Notes)
		fmt.Fprintf(w, "The old cluster has %s with %s to move, and %s.\nNew to the stack: %s.\n",
			english.Plural(len(plan.Status.Queues), "queue"), english.Plural(plan.Status.Messages, "message"),
			english.Plural(len(plan.Status.Clients), "client"), formatKindCounts(plan.Declares))
		return printDetails()
	})
}

func (c *migrateCommand) plan(cmd *cobra.Command, m *migrate.Migration) error {
	plan, err := m.Plan(cmd.Context())
	out := cmd.OutOrStdout()
	printErr := c.printPlan(out, plan, func() error {
		printLines(out, "\nThe following cannot be preserved, so start requires --accept-changes:", plan.Changes)
		return nil
	})
	return errors.Join(err, printErr)
}

func (c *migrateCommand) start(cmd *cobra.Command, m *migrate.Migration) error {
	plan, err := m.Start(cmd.Context())
	out := cmd.OutOrStdout()
	started := err == nil
	printErr := c.printPlan(out, plan, func() error {
		if !started {
			return nil
		}
		fmt.Fprintln(out)
		return printMigrationStatus(out, plan.Status)
	})
	if err != nil || printErr != nil || !c.follow {
		return errors.Join(err, printErr)
	}
	if err := m.Follow(cmd.Context()); err != nil {
		return err
	}
	cmd.PrintErrln("Nothing is left to move. Run `warren migrate finish`.")
	return nil
}

func (c *migrateCommand) status(cmd *cobra.Command, m *migrate.Migration) error {
	status, err := m.Status(cmd.Context())
	if err != nil {
		return err
	}
	out := cmd.OutOrStdout()
	if err := c.print(out, status, func() error { return printMigrationStatus(out, status) }); err != nil {
		return err
	}
	return status.AlarmError()
}

func (c *migrateCommand) finish(cmd *cobra.Command, m *migrate.Migration) error {
	leftovers, err := m.Finish(cmd.Context())
	if err != nil {
		return err
	}
	printLines(cmd.ErrOrStderr(), "Left behind:", leftovers)
	cmd.PrintErrln("The migration is finished. The old cluster keeps its own definitions.")
	return nil
}

func (c *migrateCommand) abort(cmd *cobra.Command, m *migrate.Migration) error {
	leftovers, err := m.Abort(cmd.Context())
	if err != nil {
		return err
	}
	printLines(cmd.ErrOrStderr(), "Left in the stack:", leftovers)
	cmd.PrintErrln("The migration was aborted. For queues that exist in both clusters, the messages are now " +
		"in the old cluster.")
	return nil
}

// printLines prints indented lines under a heading, or nothing if there are no lines.
func printLines(w io.Writer, heading string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(w, "%s\n  %s\n", heading, strings.Join(lines, "\n  "))
	}
}

// maxMigrationRows is the number of queues and clients that the status shows without --json.
const maxMigrationRows = 40

// printMigrationStatus prints a table of the queues, the progress, and everything that is left to do.
func printMigrationStatus(w io.Writer, status migrate.Status) error {
	var pending, moved []migrate.QueueStatus
	for _, q := range status.Queues {
		if q.NextStep == "" {
			moved = append(moved, q)
		} else {
			pending = append(pending, q)
		}
	}
	if err := printMigrationQueues(w, slices.Concat(pending, moved)); err != nil {
		return err
	}
	fmt.Fprintf(w, "\nQueues that are empty and unused in the old cluster: %d of %d. The old cluster still "+
		"contains %s", len(moved),
		len(status.Queues), english.Plural(status.Messages, "message"))
	if status.Rate >= 1 && status.Messages > 0 {
		fmt.Fprintf(w, ", decreasing by %.0f per second (about %s remaining at this rate)", status.Rate,
			time.Duration(float64(status.Messages)/status.Rate+1)*time.Second)
	}
	fmt.Fprintln(w, ".")

	var unlinked, linked []string
	for _, q := range pending[:min(len(pending), maxMigrationRows)] {
		if q.Link == "" {
			unlinked = append(unlinked, q.String())
		} else {
			linked = append(linked, q.String())
		}
	}
	clients := migrate.DescribeClients(status.Clients)
	printLines(w, "Not linked, so their messages stay in the old cluster for now:", unlinked)
	printLines(w, "Linked:", linked)
	printLines(w, "Cannot be moved:", english.Truncate(status.Immovable, maxMigrationRows))
	printLines(w, "Not delivered to their queues:", status.Unrouted)
	printLines(w, "Clients of the old cluster:", english.Truncate(clients, maxMigrationRows))
	if len(status.Missing) > 0 {
		fmt.Fprintf(w, "The stack is missing %s, such as the %s: run `warren migrate start`.\n",
			english.Plural(len(status.Missing), "definition"), status.Missing[0])
	}
	if len(status.Obstacles()) == 0 {
		fmt.Fprintln(w, "Nothing is left to do: run `warren migrate finish`.")
	}
	return nil
}

func printMigrationQueues(w io.Writer, queues []migrate.QueueStatus) error {
	formatMessages := func(usage migrate.QueueUsage) string {
		// A negative count means that the number of messages is unknown.
		if usage.Messages < 0 {
			return "?"
		}
		return strconv.Itoa(usage.Messages)
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\t\tMESSAGES\tCONSUMERS\tINCOMING/S\t")
	fmt.Fprintln(table, "VHOST\tQUEUE\told → new\told → new\told → new\tLINK")
	for _, q := range queues[:min(len(queues), maxMigrationRows)] {
		fmt.Fprintf(table, "%.30s\t%.60s\t%s → %s\t%d → %d\t%.0f → %.0f\t%s\n", q.VHost, q.Name,
			formatMessages(q.Old),
			formatMessages(q.New), q.Old.Consumers, q.New.Consumers, q.Old.Incoming, q.New.Incoming,
			cmp.Or(q.Link, "-"))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	if len(queues) > maxMigrationRows {
		fmt.Fprintf(w, "and %d more (use --json to list all)\n", len(queues)-maxMigrationRows)
	}
	return nil
}
