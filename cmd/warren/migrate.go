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
	"warren/topology"
)

// passwordVariable has the password of the old cluster's administrator.
const passwordVariable = "WARREN_FROM_PASSWORD"

// oldCluster are the flags that name a cluster to move from.
type oldCluster struct {
	from []string
	ca   string
}

func (f *oldCluster) add(flags *pflag.FlagSet) {
	flags.StringArrayVar(&f.from, "from", nil, "the old cluster's management interface with an administrator, "+
		"as `URL` such as https://admin@old.example:15671; may be given for each node. The password is asked for, "+
		"unless it is in "+passwordVariable)
	flags.StringVar(&f.ca, "ca", "", "`FILE` with the authority of the old cluster's certificates, in PEM")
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

// open asks the old cluster what it has. It also returns the certificate of its authority, if one is named.
func (f oldCluster) open(cmd *cobra.Command) (old *live.State, authority string, err error) {
	var remote live.Remote
	if remote.URLs, err = addresses("from", f.from, "http", "https"); err != nil {
		return nil, "", err
	}
	if len(remote.URLs) == 0 || remote.URLs[0].User.Username() == "" {
		return nil, "", errors.New("name the old cluster and its administrator: --from http://admin@HOST:15672")
	}
	if f.ca != "" {
		text, err := os.ReadFile(f.ca)
		remote.TLS, authority = &tls.Config{RootCAs: x509.NewCertPool()}, string(text)
		if !remote.TLS.RootCAs.AppendCertsFromPEM(text) {
			return nil, "", fmt.Errorf("--ca: %w", cmp.Or(err, errors.New("the file has no certificate in PEM")))
		}
	}
	remote.Username, remote.Password = remote.URLs[0].User.Username(), os.Getenv(passwordVariable)
	if remote.Password == "" {
		if !terminal.Is(os.Stdin) {
			return nil, "", fmt.Errorf("set %s to the password of %s", passwordVariable, remote.Username)
		}
		cmd.PrintErrf("Password of %s at %s: ", remote.Username, remote.URLs[0].Host)
		typed, err := term.ReadPassword(int(os.Stdin.Fd()))
		if cmd.PrintErrln(); err != nil {
			return nil, "", err
		}
		remote.Password = string(typed)
	}
	old, err = remote.Read(cmd.Context())
	return old, authority, err
}

type migrateFlags struct {
	oldCluster
	amqp  []string
	force bool
}

// migration returns the migration from the old cluster into a stack.
func (f migrateFlags) migration(cmd *cobra.Command, c *cluster.Cluster) (m *live.Migration, err error) {
	var told string
	m = &live.Migration{Trial: trialOf(cmd, c), Tell: func(what string) {
		if what != told {
			cmd.PrintErrln(time.Now().Format(time.TimeOnly), what)
		}
		told = what
	}}
	if m.AMQP, err = addresses("amqp", f.amqp, "amqp", "amqps"); err != nil {
		return nil, err
	}
	if m.Old, m.Authority, err = f.open(cmd); err != nil && f.force {
		cmd.PrintErrf("warning: the old cluster keeps its user %s: %v\n", definitions.MigrationName, err)
	} else if err != nil {
		return nil, err
	}
	if len(m.AMQP) == 0 {
		from, _ := addresses("from", f.from, "http", "https") // they were read before
		for _, u := range from {
			m.AMQP = append(m.AMQP, &url.URL{
				Scheme: strings.Replace(u.Scheme, "http", "amqp", 1), Host: net.JoinHostPort(u.Hostname(), ""),
			})
		}
	}
	for _, u := range m.AMQP {
		port := map[string]int{"amqp": topology.AMQPPort, "amqps": topology.AMQPTLSPort}[u.Scheme]
		u.Host = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), strconv.Itoa(port)))
	}
	m.New, err = live.Read(cmd.Context(), c)
	return m, err
}

func newMigrate(opts *options) *cobra.Command {
	var flags migrateFlags
	command := &cobra.Command{
		Use:   "migrate (plan | start | status | finish | abort) --from URL",
		Short: "Move another cluster into this stack, while messages flow",
		Long: "Move the users, queues and messages of any running cluster into this stack, while messages " +
			"flow.\n\n" +
			"Run plan, then start. Move the consumers, and then the producers, each when you like. When status has " +
			"nothing\nleft to do, run finish. No message is lost, but some may arrive twice. You can interrupt each " +
			"step, and run\nit again.",
	}
	flags.add(command.PersistentFlags())
	command.PersistentFlags().StringArrayVar(&flags.amqp, "amqp", nil,
		"the `URL` at which the stack's nodes reach the old cluster; may be given for each node (default: the "+
			"hosts of --from, at port 5672, with TLS 5671)")
	step := func(use, short string, run func(*cobra.Command, *live.Migration) error) *cobra.Command {
		sub := &cobra.Command{Use: use, Short: short, Args: cobra.NoArgs}
		sub.RunE = opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			m, err := flags.migration(cmd, c)
			if err != nil {
				return err
			}
			return run(cmd, m)
		})
		command.AddCommand(sub)
		return sub
	}
	showPlan := func(cmd *cobra.Command, plan live.MigrationPlan, err error) error {
		if plan.Application == nil {
			return err
		}
		out := cmd.OutOrStdout()
		return errors.Join(opts.print(out, plan, func() error { return printPlan(out, plan) }), err)
	}
	showStatus := func(cmd *cobra.Command, m *live.Migration) error {
		status, err := m.Status(cmd.Context())
		if err != nil {
			return err
		}
		out := cmd.OutOrStdout()
		return opts.print(out, status, func() error { return printMigration(out, status) })
	}
	step("plan", "Show what would change, and what can't be moved",
		func(cmd *cobra.Command, m *live.Migration) error {
			plan, err := m.Plan(cmd.Context())
			return showPlan(cmd, plan, err)
		})
	step("start", "Declare what the stack lacks, and link the queues",
		func(cmd *cobra.Command, m *live.Migration) error {
			plan, err := m.Start(cmd.Context())
			if err := showPlan(cmd, plan, err); err != nil || opts.json {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout())
			return showStatus(cmd, m)
		})
	step("status", "Show where messages, consumers and producers are, and what is left to do", showStatus)
	finish := step("finish", "Remove the links, once the old cluster has neither messages nor clients",
		func(cmd *cobra.Command, m *live.Migration) error {
			err := m.Finish(cmd.Context(), flags.force)
			if err == nil {
				cmd.PrintErrln("The migration is finished. The old cluster keeps its own definitions.")
			}
			return err
		})
	finish.Flags().BoolVar(&flags.force, "force", false,
		"finish anyway, also if the old cluster is gone; what is left stays there")
	step("abort", "Bring the messages back, and remove what start has made",
		func(cmd *cobra.Command, m *live.Migration) error {
			kept, err := m.Abort(cmd.Context())
			if len(kept) > 0 {
				cmd.PrintErrf("What start has declared stays in the stack:\n%v\n", errors.Join(kept...))
			}
			if err == nil {
				cmd.PrintErrln("The migration is taken back, and its messages are in the old cluster.")
			}
			return err
		})
	return command
}

func printPlan(w io.Writer, plan live.MigrationPlan) error {
	printNotes(w, plan.Notes)
	_, err := fmt.Fprintf(w, "The old cluster has %s with %s to move, and %s.\nNew to the stack: %s.\n",
		topology.Plural(len(plan.Status.Queues), "queue"), topology.Plural(plan.Status.Messages, "message"),
		topology.Plural(len(plan.Status.Clients), "client"), countKinds(plan.Declares))
	return err
}

// printMigration shows a table of the queues, with those first that have not moved, and the progress.
func printMigration(w io.Writer, status live.MigrationStatus) error {
	const most = 40
	moved := func(q live.QueueStatus) bool { return q.ToDo == "" }
	open := slices.DeleteFunc(slices.Clone(status.Queues), moved)
	rows := slices.Concat(open, slices.DeleteFunc(slices.Clone(status.Queues), func(q live.QueueStatus) bool {
		return !moved(q)
	}))
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "\t\tMESSAGES\tCONSUMERS\tINCOMING/S\t\t\nVHOST\tQUEUE\told → new\told → new\told → new\t"+
		"LINK\tTO DO\n")
	messages := func(u live.QueueUsage) string { return strings.Replace(strconv.Itoa(u.Messages), "-1", "?", 1) }
	for _, q := range rows[:min(len(rows), most)] {
		fmt.Fprintf(table, "%.30s\t%.60s\t%s → %s\t%d → %d\t%.0f → %.0f\t%s\t%s\n", q.VHost, q.Name,
			messages(q.Old), messages(q.New), q.Old.Consumers, q.New.Consumers, q.Old.Incoming, q.New.Incoming,
			cmp.Or(q.Link, "-"), cmp.Or(q.ToDo, "-"))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	if len(rows) > most {
		fmt.Fprintf(w, "and %d more, which --json lists\n", len(rows)-most)
	}
	fmt.Fprintf(w, "\n%d of %s have moved. The old cluster holds %s", len(rows)-len(open),
		topology.Plural(len(rows), "queue"), topology.Plural(status.Messages, "message"))
	if status.Rate >= 1 && status.Messages > 0 {
		fmt.Fprintf(w, ": %.0f fewer each second, so about %s to go", status.Rate,
			time.Duration(float64(status.Messages)/status.Rate+1)*time.Second)
	}
	next := ".\nNothing is left to do: run `warren migrate finish`."
	if clients := live.DescribeClients(status.Clients); len(clients) > 0 {
		next = ", and still has clients:\n  " + strings.Join(clients[:min(len(clients), most)], "\n  ")
	} else if len(open)+len(status.Missing) > 0 {
		next = "."
	}
	if len(status.Missing) > 0 {
		next += fmt.Sprintf("\nThe stack lacks %s, such as the %s: run `warren migrate start`.",
			topology.Plural(len(status.Missing), "definition"), status.Missing[0])
	}
	_, err := fmt.Fprintln(w, next)
	return err
}
