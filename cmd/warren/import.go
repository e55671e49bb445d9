package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"warren/definitions"
	"warren/definitions/live"
	"warren/infra/deploy"
	"warren/internal/atomicfile"
	"warren/internal/english"
	"warren/operate/cluster"
	"warren/topology"
)

// importFlags contains the flags of `warren import`.
type importFlags struct {
	oldClusterFlags
	// vhost is the virtual host to import into, if the input is the export of a single virtual host (--vhost).
	// outputFile is the definitions file to write (--to).
	vhost, outputFile string
}

func newImport(opts *options) *cobra.Command {
	var flags importFlags
	command := &cobra.Command{
		Use:   "import (FILE | --from URL)",
		Short: "Convert another cluster's definitions into a definitions file",
		Long: `Convert the definitions of another cluster (RabbitMQ 3.6 or later) into a definitions file for the
running stack. The command reads an exported file, or queries the other cluster with --from. It prints
every adjustment that it makes, with the reason. Neither cluster is changed.

Users keep their passwords. Plain-text passwords are stored as secrets in Pulumi.<stack>.yaml. Items
that are already in the stack's definitions files are skipped.`,
		Example: `  # Convert the output of "rabbitmqctl export_definitions"
  warren import definitions.json

  # Read the definitions from a running cluster, and choose the output file
  warren import --from http://admin@old.example.com:15672 --to legacy.yaml`,
		Args: cobra.MaximumNArgs(1),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, files []string) error {
			return opts.importDefinitions(cmd, c, flags, files)
		}),
	}
	flags.register(command.Flags())
	command.Flags().StringVar(&flags.outputFile, "to", "imported.yaml",
		"`FILE` to write, which must not exist yet")
	command.Flags().StringVar(&flags.vhost, "vhost", "",
		"target virtual host for an export of a single virtual host (default: the one in the export, or /)")
	return command
}

// read returns the definitions to import, from either a file or the old cluster.
func (f importFlags) read(
	cmd *cobra.Command, files []string,
) (*definitions.Application, []definitions.Note, error) {
	hasFile := len(files) > 0
	hasCluster := len(f.managementURLs) > 0
	if hasFile == hasCluster {
		return nil, nil, usageErrorf("specify either a file or --from, but not both")
	}
	if hasCluster {
		old, _, err := f.readDefinitions(cmd)
		if err != nil {
			return nil, nil, err
		}
		return old.Actual, nil, nil
	}
	text, err := readFile(files[0])
	if err != nil {
		return nil, nil, err
	}
	return definitions.ParseExport(definitions.Source{Name: files[0], Text: text}, f.vhost)
}

func (o *options) importDefinitions(
	cmd *cobra.Command, c *cluster.Cluster, flags importFlags, files []string,
) error {
	if _, err := os.Lstat(flags.outputFile); err == nil {
		return fmt.Errorf("%s already exists, so nothing was changed: remove it, or choose another file with --to",
			flags.outputFile)
	}
	old, notes, err := flags.read(cmd, files)
	if err != nil {
		return err
	}
	liveState, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	target, err := liveState.Target()
	if err != nil {
		return err
	}
	stackFiles := live.StackFiles(c.Outputs())
	existing, err := readApplication(liveState, stackFiles)
	if err != nil {
		return err
	}

	imported := definitions.Import(old, target, liveState.WithDefaultUser(existing))
	// The notes from reading the input come before those from the conversion.
	imported.Notes = append([]definitions.Note{}, slices.Concat(notes, imported.Notes)...)
	text, err := definitions.Render(imported.Application)
	if err != nil {
		return err
	}
	if err := o.setPasswords(cmd, imported.Passwords); err != nil {
		return err
	}
	header := "# Written by `warren import`. Keep this file private, because password hashes can be cracked.\n"
	if err := atomicfile.WriteNew(flags.outputFile, append([]byte(header), text...), 0o600); err != nil {
		return err
	}

	out := cmd.OutOrStdout()
	err = o.print(out, imported, func() error {
		printNotes(out, imported.Notes)
		return printImported(out, imported, flags.outputFile, definitions.Variables(text), c.Outputs())
	})
	if err != nil {
		return err
	}

	// Parse the new file from disk, so that warnings and errors refer to its line numbers.
	const needsCorrections = "%s was written, but needs corrections:\n%w"
	written, err := readApplication(liveState, append(stackFiles, flags.outputFile))
	if err != nil {
		return fmt.Errorf(needsCorrections, flags.outputFile, err)
	}
	items := imported.ItemsToValidate(written, target)
	for _, warning := range written.Warnings(target.Series, items) {
		cmd.PrintErrln("warning:", warning)
	}
	if err := liveState.Validate(cmd.Context(), newValidator(cmd, c), items, written); err != nil {
		return fmt.Errorf(needsCorrections, flags.outputFile, err)
	}
	return nil
}

// setPasswords stores the users' passwords as secrets in the stack's configuration file.
func (o *options) setPasswords(cmd *cobra.Command, passwords map[string]string) error {
	if len(passwords) == 0 {
		return nil
	}
	stack, err := deploy.Open(cmd.Context(), ".", o.stack, deploy.Options{Stderr: cmd.ErrOrStderr()})
	if err != nil {
		return fmt.Errorf("opening the stack to store the imported passwords: %w", err)
	}
	for _, user := range slices.Sorted(maps.Keys(passwords)) {
		key := "warren:userPasswords[" + strconv.Quote(user) + "]"
		if err := stack.SetSecret(cmd.Context(), key, passwords[user]); err != nil {
			return fmt.Errorf("storing the password of user %q as a stack secret: %w", user, err)
		}
	}
	return nil
}

// printNotes prints the informational notes, followed by the notes that need action.
func printNotes(w io.Writer, notes []definitions.Note) {
	printNoteSection(w, "Adjusted automatically", false, notes)
	printNoteSection(w, "Needs your attention", true, notes)
}

// printNoteSection prints a heading, followed by either the notes that need action or the informational
// notes. It lists at most ten notes with the same text, and prints a count of the rest.
func printNoteSection(w io.Writer, heading string, needsAction bool, notes []definitions.Note) {
	notes = slices.DeleteFunc(slices.Clone(notes),
		func(n definitions.Note) bool { return n.NeedsAction != needsAction })
	if len(notes) == 0 {
		return
	}
	const maxPerText = 10
	fmt.Fprintf(w, "%s:\n", heading)
	countByText := map[string]int{}
	for _, note := range notes {
		countByText[note.Text]++
		if countByText[note.Text] <= maxPerText {
			fmt.Fprintf(w, "  %s\n", note)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(countByText)) {
		if more := countByText[text] - maxPerText; more > 0 {
			fmt.Fprintf(w, "  and %d more (listed by --json), each of which %s\n", more, text)
		}
	}
	fmt.Fprintln(w)
}

// printImported summarizes the new definitions file and explains how to deploy it. variables lists the
// environment variables that the file uses in place of passwords.
func printImported(
	w io.Writer, imported definitions.Imported, file string, variables []string, outputs topology.Outputs,
) error {
	kinds := map[definitions.Kind]int{}
	for _, item := range imported.Items {
		kinds[item.Kind]++
	}
	fmt.Fprintf(w, "%s contains %s. To deploy it, add this to Pulumi.%s.yaml and run `warren up%s`:\n", file,
		formatKindCounts(kinds), outputs.Stack, stackFlag(outputs.QualifiedStack()))
	files := strings.Join(append(outputs.Application, file), ", ")
	_, err := fmt.Fprintf(w, "  warren:application: [%s]\n", files)
	if len(imported.Plugins) > 0 {
		fmt.Fprintf(w, "Add to warren:plugins: %s\n", strings.Join(imported.Plugins, ", "))
	}
	for _, plugin := range imported.Plugins {
		if _, shipped := topology.ShippedPlugins[plugin]; !shipped {
			fmt.Fprintf(w, "%s is not included with RabbitMQ: provide it with warren:pluginFiles\n", plugin)
		}
	}
	if len(variables) > 0 {
		fmt.Fprintf(w, "Passwords in URIs were omitted. Set these environment variables when you deploy: %s\n",
			strings.Join(variables, ", "))
	}
	return err
}

// formatKindCounts returns a summary such as "2 users, 1 queue".
func formatKindCounts(count map[definitions.Kind]int) string {
	var parts []string
	for _, kind := range definitions.Kinds {
		if count[kind] > 0 {
			// Some kinds are already plural, so remove the "s" before Plural adds one.
			parts = append(parts, english.Plural(count[kind], strings.TrimSuffix(string(kind), "s")))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "nothing")
}
