package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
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
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/migrate"
	"warren/topology"
)

// passwordVariable is the environment variable for the password of the old cluster's administrator.
const passwordVariable = "WARREN_FROM_PASSWORD"

// oldCluster are the flags that name a cluster to move from.
type oldCluster struct {
	from []string
	ca   string
}

func (f *oldCluster) add(flags *pflag.FlagSet) {
	flags.StringArrayVar(&f.from, "from", nil, "`URL` of the old cluster's management API, with the name of an "+
		"administrator, such as https://admin@old.example:15671; repeat it for each node. Warren prompts for the "+
		"password unless "+passwordVariable+" is set")
	flags.StringVar(&f.ca, "ca", "", "PEM `FILE` with the CA certificate of the old cluster")
}

// addresses reads the URLs of a flag. An error does not show one, because it may have a password.
func addresses(flag string, written []string, schemes ...string) (urls []*url.URL, err error) {
	for _, text := range written {
		u, err := url.Parse(text)
		if err != nil || u.Hostname() == "" || !slices.Contains(schemes, u.Scheme) {
			return nil, fmt.Errorf("--%s must be a URL that begins with %s://", flag, strings.Join(schemes, ":// or "))
		}
		if _, has := u.User.Password(); has {
			return nil, fmt.Errorf("--%s has a password, which other users of this machine can see. Leave it out: "+
				"it is asked for, or taken from %s", flag, passwordVariable)
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// open reads the old cluster's definitions. It also returns the certificate in --ca, if there is one.
func (f oldCluster) open(cmd *cobra.Command) (old *live.State, ca string, err error) {
	urls, err := addresses("from", f.from, "http", "https")
	if err != nil {
		return nil, "", err
	}
	if len(urls) == 0 || urls[0].User.Username() == "" {
		return nil, "", errors.New("name the old cluster and its administrator: --from http://admin@HOST:15672")
	}
	remote := live.Remote{URLs: urls, Username: urls[0].User.Username()}
	if f.ca != "" {
		text, err := os.ReadFile(f.ca)
		if err != nil {
			return nil, "", fmt.Errorf("--ca: %w", err)
		}
		remote.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		if !remote.TLS.RootCAs.AppendCertsFromPEM(text) {
			return nil, "", errors.New("--ca: the file contains no PEM certificate")
		}
		ca = string(text)
	}
	remote.Password, err = oldPassword(cmd, urls[0])
	if err != nil {
		return nil, "", err
	}
	old, err = remote.Read(cmd.Context())
	return old, ca, err
}

// oldPassword returns the password of the user in a URL, from the environment or from the terminal.
func oldPassword(cmd *cobra.Command, from *url.URL) (string, error) {
	if password := os.Getenv(passwordVariable); password != "" {
		return password, nil
	}
	if !terminal.Is(os.Stdin) {
		return "", fmt.Errorf("set %s to the password of %s", passwordVariable, from.User.Username())
	}
	cmd.PrintErrf("Password of %s at %s: ", from.User.Username(), from.Host)
	typed, err := term.ReadPassword(int(os.Stdin.Fd()))
	cmd.PrintErrln()
	return string(typed), err
}

// migrateCommand holds the flags of `warren migrate` and its subcommands.
type migrateCommand struct {
	opts    *options
	old     oldCluster
	amqp    []string
	follow  bool
	choices migrate.Options
}

func newMigrate(opts *options) *cobra.Command {
	c := &migrateCommand{opts: opts}
	command := &cobra.Command{
		Use:   "migrate (plan | start | status | finish | abort) --from URL",
		Short: "Move another cluster into this stack while messages keep flowing",
		Long: "Move the users, queues and messages of a running cluster into this stack while messages keep " +
			"flowing.\n\n" +
			"Run plan, and then start --follow. While that is running, point your consumers at the stack, and " +
			"then your\nproducers. When it exits, run finish. No message is lost, but some may arrive twice. You " +
			"can interrupt any\nstep and run it again.",
	}
	c.old.add(command.PersistentFlags())
	command.PersistentFlags().StringArrayVar(&c.amqp, "amqp", nil,
		"`URL` at which the stack's nodes reach the old cluster; repeat it for each node (default: the hosts of "+
			"--from, at port 5672, or 5671 with TLS)")

	plan := c.step("plan", "Show what would change, and what cannot be moved", c.plan)

	start := c.step("start", "Declare the definitions, and link the queues whose consumers have moved", c.start)
	start.Flags().BoolVar(&c.follow, "follow", false,
		"keep linking queues as their consumers move, until nothing is left to move")
	start.Flags().StringArrayVar(&c.choices.Move, "move", nil,
		"link this `QUEUE` once it has no consumers in the old cluster, even if Warren would leave it")
	start.Flags().BoolVar(&c.choices.MoveAll, "move-all", false, "like --move for every queue")
	start.Flags().BoolVar(&c.choices.AcceptChanges, "accept-changes", false,
		"start although the plan lists something that cannot be preserved")

	status := c.step("status", "Show where messages, consumers and producers are, and what is left to do",
		c.status)

	finish := c.step("finish", "Remove the links once the old cluster has no messages and no clients", c.finish)
	finish.Flags().StringArrayVar(&c.choices.Leave, "leave", nil,
		"leave the messages of the queue, stream or exchange with this `NAME` in the old cluster")
	finish.Flags().BoolVar(&c.choices.Force, "force", false,
		"finish whatever is left in the old cluster, and even if it does not answer")

	abort := c.step("abort", "Move the messages back, and remove what start has declared", c.abort)
	abort.Flags().BoolVar(&c.choices.AcceptChanges, "accept-changes", false,
		"abort although some messages would be changed or would stay in the stack")

	command.AddCommand(plan, start, status, finish, abort)
	return command
}

// step returns a subcommand that connects to both clusters and then calls run.
func (c *migrateCommand) step(
	use, short string, run func(*cobra.Command, *migrate.Migration) error,
) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs,
		RunE: c.opts.withCluster(func(cmd *cobra.Command, stack *cluster.Cluster, _ []string) error {
			m, err := c.connect(cmd, stack)
			if err != nil {
				return err
			}
			return run(cmd, m)
		}),
	}
}

// connect reads the definitions of both clusters.
func (c *migrateCommand) connect(cmd *cobra.Command, stack *cluster.Cluster) (*migrate.Migration, error) {
	amqp, err := c.amqpAddresses()
	if err != nil {
		return nil, err
	}
	old, ca, err := c.old.open(cmd)
	if err != nil && !c.choices.Force {
		return nil, err
	}
	if err != nil {
		cmd.PrintErrf("warning: the old cluster keeps its user %s: %v\n", definitions.MigrationName, err)
	}
	state, err := live.Read(cmd.Context(), stack)
	if err != nil {
		return nil, err
	}
	var previous string
	progress := func(line string) {
		if line != previous {
			cmd.PrintErrln(time.Now().Format(time.TimeOnly), line)
		}
		previous = line
	}
	return &migrate.Migration{
		Old: old, New: state, Stack: stack, AMQP: amqp, CA: ca, Trial: trialOf(cmd, stack), Progress: progress,
		Options: c.choices,
	}, nil
}

// amqpAddresses returns the addresses in --amqp, or else those of the hosts in --from, each with a port.
func (c *migrateCommand) amqpAddresses() ([]*url.URL, error) {
	urls, err := addresses("amqp", c.amqp, "amqp", "amqps")
	if err != nil {
		return nil, err
	}
	if len(urls) == 0 {
		from, err := addresses("from", c.old.from, "http", "https")
		if err != nil {
			return nil, err
		}
		for _, u := range from {
			scheme := strings.Replace(u.Scheme, "http", "amqp", 1)
			urls = append(urls, &url.URL{Scheme: scheme, Host: net.JoinHostPort(u.Hostname(), "")})
		}
	}
	defaultPorts := map[string]int{"amqp": topology.AMQPPort, "amqps": topology.AMQPTLSPort}
	for _, u := range urls {
		u.Host = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), strconv.Itoa(defaultPorts[u.Scheme])))
	}
	return urls, nil
}

func (c *migrateCommand) plan(cmd *cobra.Command, m *migrate.Migration) error {
	plan, err := m.Plan(cmd.Context())
	if plan.Application == nil {
		return err
	}
	out := cmd.OutOrStdout()
	printErr := c.opts.print(out, plan, func() error {
		printMigrationPlan(out, plan)
		printLines(out, "\nThis cannot be preserved, so start needs --accept-changes:", plan.Changes)
		return nil
	})
	return errors.Join(err, printErr)
}

func (c *migrateCommand) start(cmd *cobra.Command, m *migrate.Migration) error {
	plan, err := m.Start(cmd.Context())
	if plan.Application == nil {
		return err
	}
	out := cmd.OutOrStdout()
	started := err == nil
	printErr := c.opts.print(out, plan, func() error {
		printMigrationPlan(out, plan)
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
	if err := c.opts.print(out, status, func() error { return printMigrationStatus(out, status) }); err != nil {
		return err
	}
	return status.AlarmError()
}

func (c *migrateCommand) finish(cmd *cobra.Command, m *migrate.Migration) error {
	left, err := m.Finish(cmd.Context())
	if err != nil {
		return err
	}
	printLines(cmd.ErrOrStderr(), "Left behind:", left)
	cmd.PrintErrln("The migration is finished. The old cluster keeps its own definitions.")
	return nil
}

func (c *migrateCommand) abort(cmd *cobra.Command, m *migrate.Migration) error {
	left, err := m.Abort(cmd.Context())
	if err != nil {
		return err
	}
	printLines(cmd.ErrOrStderr(), "Left in the stack:", left)
	cmd.PrintErrln("The migration is aborted. The messages of the queues that both clusters have are in " +
		"the old cluster.")
	return nil
}

// printLines prints indented lines under a heading, or nothing if there are no lines.
func printLines(w io.Writer, heading string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(w, "%s\n  %s\n", heading, strings.Join(lines, "\n  "))
	}
}

func printMigrationPlan(w io.Writer, plan migrate.Plan) {
	printNotes(w, plan.Notes)
	fmt.Fprintf(w, "The old cluster has %s with %s to move, and %s.\nNew to the stack: %s.\n",
		topology.Plural(len(plan.Status.Queues), "queue"), topology.Plural(plan.Status.Messages, "message"),
		topology.Plural(len(plan.Status.Clients), "client"), countKinds(plan.Declares))
}

// maxMigrationRows is the number of queues and clients that the status shows without --json.
const maxMigrationRows = 40

// printMigrationStatus prints a table of the queues, the progress, and everything that is left to do.
func printMigrationStatus(w io.Writer, status migrate.Status) error {
	var open, moved []migrate.QueueStatus
	for _, q := range status.Queues {
		if q.ToDo == "" {
			moved = append(moved, q)
		} else {
			open = append(open, q)
		}
	}
	if err := printMigrationQueues(w, slices.Concat(open, moved)); err != nil {
		return err
	}
	fmt.Fprintf(w, "\nQueues that are empty and unused in the old cluster: %d of %d. It holds %s", len(moved),
		len(status.Queues), topology.Plural(status.Messages, "message"))
	if status.Rate >= 1 && status.Messages > 0 {
		fmt.Fprintf(w, ", %.0f fewer each second, so there is about %s to go", status.Rate,
			time.Duration(float64(status.Messages)/status.Rate+1)*time.Second)
	}
	fmt.Fprintln(w, ".")

	var unlinked, linked, immovable []string
	for _, q := range open[:min(len(open), maxMigrationRows)] {
		if q.Link == "" {
			unlinked = append(unlinked, q.String())
		} else {
			linked = append(linked, q.String())
		}
	}
	for _, i := range status.Immovable[:min(len(status.Immovable), maxMigrationRows)] {
		immovable = append(immovable, i.String())
	}
	clients := migrate.DescribeClients(status.Clients)
	printLines(w, "Not linked, so their messages stay in the old cluster for now:", unlinked)
	printLines(w, "Linked:", linked)
	printLines(w, "Cannot be moved:", immovable)
	printLines(w, "Not delivered to their queues:", status.Unrouted)
	printLines(w, "Clients of the old cluster:", clients[:min(len(clients), maxMigrationRows)])
	if len(status.Missing) > 0 {
		fmt.Fprintf(w, "The stack is missing %s, such as the %s: run `warren migrate start`.\n",
			topology.Plural(len(status.Missing), "definition"), status.Missing[0])
	}
	if len(status.Obstacles()) == 0 {
		fmt.Fprintln(w, "Nothing is left to do: run `warren migrate finish`.")
	}
	return nil
}

func printMigrationQueues(w io.Writer, queues []migrate.QueueStatus) error {
	count := func(usage migrate.QueueUsage) string {
		if usage.Messages < 0 {
			return "?"
		}
		return strconv.Itoa(usage.Messages)
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\t\tMESSAGES\tCONSUMERS\tINCOMING/S\t")
	fmt.Fprintln(table, "VHOST\tQUEUE\told → new\told → new\told → new\tLINK")
	for _, q := range queues[:min(len(queues), maxMigrationRows)] {
		fmt.Fprintf(table, "%.30s\t%.60s\t%s → %s\t%d → %d\t%.0f → %.0f\t%s\n", q.VHost, q.Name, count(q.Old),
			count(q.New), q.Old.Consumers, q.New.Consumers, q.Old.Incoming, q.New.Incoming, cmp.Or(q.Link, "-"))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	if len(queues) > maxMigrationRows {
		fmt.Fprintf(w, "and %d more, which --json lists\n", len(queues)-maxMigrationRows)
	}
	return nil
}
