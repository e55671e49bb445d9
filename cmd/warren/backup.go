package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"filippo.io/age"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"warren/infra/deploy"
	"warren/internal/engine"
	"warren/internal/project"
	"warren/internal/terminal"
	"warren/operate/backup"
	"warren/operate/cluster"
	"warren/topology"
)

// archiveFlags are those of the commands that write or read an archive.
type archiveFlags struct {
	key, image string
	yes        bool
}

func (f *archiveFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.key, "key", "", "`FILE` with the archive's key, an identity of age "+
		"(default ~/.warren/backup.key)")
}

func (f *archiveFlags) keyFile() string {
	return cmp.Or(f.key, filepath.Join(project.Home(), "backup.key"))
}

func (f *archiveFlags) identities() ([]age.Identity, error) {
	file, err := os.Open(f.keyFile())
	if err != nil {
		return nil, fmt.Errorf("%w: name the file with the archive's key by --key", err)
	}
	defer file.Close()
	identities, err := age.ParseIdentities(file)
	if err != nil { // which may quote a line
		return nil, fmt.Errorf("%s is no key of age: no line begins with AGE-SECRET-KEY-1", f.keyFile())
	}
	return identities, nil
}

// recipients returns those of the key, which it creates unless it exists.
func (f *archiveFlags) recipients(cmd *cobra.Command) (recipients []age.Recipient, err error) {
	if _, err := os.Stat(f.keyFile()); errors.Is(err, fs.ErrNotExist) {
		key, err := age.GenerateX25519Identity()
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(f.keyFile()), 0o700)); err != nil {
			return nil, err
		}
		if err := writeComplete(f.keyFile(), func(to io.Writer) error {
			_, err := fmt.Fprintf(to, "# public key: %s\n%s\n", key.Recipient(), key)
			return err
		}); err != nil {
			return nil, err
		}
		cmd.PrintErrf("Created the key %s. Copy it to another place: without it, no archive can be read.\n",
			f.keyFile())
	}
	identities, err := f.identities()
	for _, identity := range identities {
		if key, ok := identity.(*age.X25519Identity); ok {
			recipients = append(recipients, key.Recipient())
		}
	}
	return recipients, err
}

// read opens an archive in a file, or on standard input for "-".
func (f *archiveFlags) read(cmd *cobra.Command, name string, use func(*backup.Archive) error) error {
	identities, err := f.identities()
	if err != nil {
		return err
	}
	from := cmd.InOrStdin()
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		from = file
	}
	archive, err := backup.Open(from, identities...)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return use(archive)
}

// writeComplete writes a file, which gets its name only when it is complete and on the disk.
func writeComplete(name string, write func(io.Writer) error) error {
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() { // such as a pipe
		file, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return cmp.Or(write(file), file.Close())
	}
	file, err := os.OpenFile(name+".partial", os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == syscall.EWOULDBLOCK {
		return fmt.Errorf("another command writes %s", name)
	}
	for _, step := range []func() error{
		func() error { return file.Truncate(0) }, func() error { return write(file) }, file.Sync,
		func() error { return os.Rename(file.Name(), name) },
	} {
		if err := step(); err != nil {
			return errors.Join(err, os.Remove(file.Name()))
		}
	}
	return nil
}

// confirm says something, and returns an error unless the operator agrees, or has done so by --yes.
func confirm(cmd *cobra.Command, yes bool, text string) error {
	cmd.PrintErrln(text)
	if yes {
		return nil
	}
	if !terminal.Is(cmd.InOrStdin()) {
		return errors.New("nothing was changed: run this in a terminal, or agree by --yes")
	}
	cmd.PrintErr("Go on? [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // no answer is no
		answer <- strings.ToLower(line)
	}()
	select {
	case line := <-answer:
		if strings.HasPrefix(line, "y") {
			return nil
		}
		return errors.New("nothing was changed")
	case <-cmd.Context().Done():
		return context.Cause(cmd.Context())
	}
}

func newBackup(opts *options) *cobra.Command {
	var flags archiveFlags
	var check bool
	var publicKeys []string
	var alertAfter time.Duration
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Save the messages, the definitions and the stack in an encrypted archive",
		Long: "Save the messages, the definitions and the stack in an encrypted archive, while the cluster " +
			"serves. FILE may\nbe - for a pipe. The archive has every message that was confirmed before the " +
			"backup began, and not\nacknowledged when it ended.\n\nAt least one node restarts, as in a roll. If " +
			"that makes a queue unavailable, you are asked first.\n\nWith --check, FILE is restored in isolation " +
			"on this machine's engine, and its queues are counted. That\nneeds no stack, and leaves nothing.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if check {
				return flags.read(cmd, args[0], func(a *backup.Archive) error {
					return opts.rehearse(cmd, a, flags.image)
				})
			}
			if args[0] == "-" && terminal.Is(cmd.OutOrStdout()) {
				return errors.New("an archive is not written to a terminal: name a file, or add a pipe")
			}
			return opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) (err error) {
				o := opts.archiveOptions(cmd, flags.yes)
				if len(publicKeys) > 0 {
					o.Recipients, err = age.ParseRecipients(strings.NewReader(strings.Join(publicKeys, "\n")))
					if err != nil { // without the value, which may be a private key
						err = errors.New("--recipient takes a public key of age, which begins with age1")
					}
				} else {
					o.Recipients, err = flags.recipients(cmd)
				}
				if err != nil {
					return err
				}
				return opts.save(cmd, c, args[0], o, alertAfter)
			})(cmd, args)
		},
	}
	flags.register(cmd)
	cmd.Flags().StringArrayVar(&publicKeys, "recipient", nil,
		"encrypt for a `PUBLIC-KEY` of age instead of --key; may be given many times")
	cmd.Flags().DurationVar(&alertAfter, "alert-after", 26*time.Hour,
		"fire an alert if there is no newer backup after so long; 0 for never")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask before queues become unavailable")
	cmd.Flags().BoolVar(&check, "check", false, "rehearse the restore of FILE")
	cmd.Flags().StringVar(&flags.image, "image", "", "RabbitMQ's image for --check (default: the nodes')")
	return cmd
}

// archiveOptions returns how an archive of the stack is made, but for its recipients.
func (o *options) archiveOptions(cmd *cobra.Command, yes bool) backup.Options {
	return backup.Options{
		Progress: cmd.ErrOrStderr(), Confirm: func(text string) error { return confirm(cmd, yes, text) },
		Stack: func(ctx context.Context) (map[string][]byte, []string, error) {
			if root, _ := project.Find("."); o.outputs != "" || project.Read(root).Foreign() {
				return nil, []string{"The stack's files and Pulumi's state. Only single queues can be restored."}, nil
			}
			s, err := deploy.Open(ctx, ".", o.stack, deploy.Options{Stderr: cmd.ErrOrStderr()})
			if err != nil {
				return nil, nil, err
			}
			return s.Save(ctx)
		},
	}
}

func (o *options) save(
	cmd *cobra.Command, c *cluster.Cluster, name string, how backup.Options, alertAfter time.Duration,
) (err error) {
	var m backup.Manifest
	write := func(to io.Writer) error {
		m, err = backup.Save(cmd.Context(), c, to, how)
		return err
	}
	out := cmd.OutOrStdout()
	if name == "-" {
		err, out = write(out), cmd.ErrOrStderr()
	} else {
		err = writeComplete(name, write)
	}
	if err != nil {
		return fmt.Errorf("no archive was made: %w", err)
	}
	err = o.print(out, m, func() error {
		printManifest(out, m)
		return nil
	})
	if unconcluded := backup.Conclude(cmd.Context(), c, m, alertAfter); unconcluded != nil {
		return fmt.Errorf("the archive is complete, but: %w", unconcluded)
	}
	return err
}

func printManifest(out io.Writer, m backup.Manifest) {
	fmt.Fprintf(out, "The archive has %s in %s of stack %s, as of %s: %s from %s.\n",
		topology.Plural(m.Messages(), "message"), topology.Plural(len(m.Queues), "queue"), m.Stack,
		m.Began.Format("2006-01-02 15:04:05 MST"), units.HumanSizeWithPrecision(float64(m.Bytes), 3),
		strings.Join(m.Nodes, ", "))
	if len(m.Lacks) > 0 {
		fmt.Fprintf(out, "It lacks:\n  %s\n", strings.Join(m.Lacks, "\n  "))
	}
}

func (o *options) rehearse(cmd *cobra.Command, a *backup.Archive, image string) error {
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	report, err := a.Check(cmd.Context(), docker, image, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	return o.printReport(cmd.OutOrStdout(), report)
}

// printReport shows the queues that have messages or a problem, and returns an error if one has a problem.
func (o *options) printReport(out io.Writer, r backup.Report) error {
	return cmp.Or(o.print(out, r, func() error {
		const most = 50
		table, rows := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0), 0
		fmt.Fprintln(table, "VHOST\tQUEUE\tTYPE\tMANIFEST\tRESTORED\t")
		for _, c := range r.Counts {
			note := c.Problem
			if note == "" && c.Restored > c.Messages {
				note = "more came during the backup"
			} else if note == "" && c.Restored < c.Messages {
				note = "some were consumed, or have expired"
			}
			if c.Problem != "" || c.Messages+c.Restored > 0 && rows < most {
				rows++
				fmt.Fprintf(table, "%s\t%s\t%s\t%d\t%d\t%s\n", terminal.Escape(c.VHost), terminal.Escape(c.Name), c.Type,
					c.Messages, c.Restored, note)
			}
		}
		err := table.Flush()
		if rows < len(r.Counts) {
			fmt.Fprintf(out, "and %d more, with nothing missing\n", len(r.Counts)-rows)
		}
		printManifest(out, r.Manifest)
		if r.Estimate > 0 {
			fmt.Fprintf(out, "A restore on this engine takes about %s.\n",
				(time.Duration(r.Estimate) * time.Second).Round(10*time.Second))
		}
		return err
	}), r.Err())
}
