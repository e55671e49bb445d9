package main

import (
	"cmp"
	"errors"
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
	"warren/operate/cluster"
	"warren/topology"
)

type importFlags struct {
	oldCluster
	vhost, to string
}

func newImport(opts *options) *cobra.Command {
	var flags importFlags
	command := &cobra.Command{
		Use:   "import (FILE | --from URL)",
		Short: "Turn another cluster's definitions into a file for this stack",
		Long: "Turn what RabbitMQ 3.6 or later has exported into an application's file for the running stack, " +
			"and print\neach change with its reason. Users keep their passwords. The cluster is not changed.\n\n" +
			"What the stack's own files have already is not written again. Passwords in plain text become secrets " +
			"in the\nstack's file.",
		Example: "  warren import definitions.json\n  warren import --from http://admin@old.example:15672",
		Args:    cobra.MaximumNArgs(1),
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, files []string) error {
			return opts.importDefinitions(cmd, c, flags, files)
		}),
	}
	flags.add(command.Flags())
	command.Flags().StringVar(&flags.to, "to", "imported.yaml", "the `FILE` to write, which must not exist")
	command.Flags().StringVar(&flags.vhost, "vhost", "",
		"the virtual host that an export of a single one is for (default: the one that it names, else /)")
	return command
}

// read returns the definitions that are to be imported.
func (f importFlags) read(
	cmd *cobra.Command, files []string,
) (*definitions.Application, []definitions.Note, error) {
	if len(files) == min(len(f.from), 1) {
		return nil, nil, errors.New("name either a file or a cluster by --from")
	}
	if len(files) == 0 {
		old, _, err := f.open(cmd)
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
	if _, err := os.Stat(flags.to); err == nil {
		return fmt.Errorf("%s exists, and nothing was changed: remove it, or name another file by --to", flags.to)
	}
	old, notes, err := flags.read(cmd, files)
	if err != nil {
		return err
	}
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	target, err := state.Target()
	if err != nil {
		return err
	}
	own := applicationFiles(c.Outputs())
	existing, err := readApplication(state, own)
	if err != nil {
		return err
	}
	imported := definitions.Import(old, target, existing)
	imported.Notes = slices.Concat([]definitions.Note{}, notes, imported.Notes)
	text, err := definitions.Render(imported.Application)
	if err != nil {
		return err
	}
	if err := o.setPasswords(cmd, imported.Passwords); err != nil {
		return err
	}
	header := "# Written by `warren import`. Its password hashes can be guessed at: keep it from strangers.\n"
	if err := os.WriteFile(flags.to, append([]byte(header), text...), 0o600); err != nil {
		return err
	}
	out := cmd.OutOrStdout()
	if err := o.print(out, imported, func() error {
		printNotes(out, imported.Notes)
		return printImported(out, imported, flags.to, definitions.Variables(text), c.Outputs())
	}); err != nil {
		return err
	}
	// The file is read again for its lines.
	written, err := readApplication(state, append(own, flags.to))
	if err == nil {
		items := slices.DeleteFunc(slices.Clone(written.Items), func(item definitions.Item) bool {
			_, isNew := imported.Find(item.ID)
			return !isNew || item.MissingPlugin(target) != ""
		})
		for _, warning := range written.Warnings(target.Series, items) {
			cmd.PrintErrln("warning:", warning)
		}
		err = trialOf(cmd, c).Judge(cmd.Context(), items, written)
	}
	if err != nil {
		return fmt.Errorf("%s was written, but needs corrections:\n%w", flags.to, err)
	}
	return nil
}

// setPasswords makes the passwords of users secrets in the stack's file.
func (o *options) setPasswords(cmd *cobra.Command, passwords map[string]string) error {
	if len(passwords) == 0 {
		return nil
	}
	stack, err := deploy.Open(cmd.Context(), ".", o.stack, deploy.Options{Stderr: cmd.ErrOrStderr()})
	for _, user := range slices.Sorted(maps.Keys(passwords)) {
		if err == nil {
			err = stack.SetSecret(cmd.Context(), "warren:userPasswords["+strconv.Quote(user)+"]", passwords[user])
		}
	}
	if err != nil {
		return fmt.Errorf("make the export's passwords secrets of the stack: %w", err)
	}
	return nil
}

// printNotes shows notes, and last those that need care.
func printNotes(w io.Writer, notes []definitions.Note) {
	printSomeNotes(w, "What changes on the way", false, notes)
	printSomeNotes(w, "What needs your care", true, notes)
}

// printSomeNotes shows the notes of one kind, if there are any. Many with the same text take one line.
func printSomeNotes(w io.Writer, heading string, care bool, notes []definitions.Note) {
	notes = slices.DeleteFunc(slices.Clone(notes), func(n definitions.Note) bool { return n.Care != care })
	if len(notes) == 0 {
		return
	}
	const most = 10
	fmt.Fprintf(w, "%s:\n", heading)
	same := map[string]int{}
	for _, note := range notes {
		if same[note.Text]++; same[note.Text] <= most {
			fmt.Fprintf(w, "  %s\n", note)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(same)) {
		if more := same[text] - most; more > 0 {
			fmt.Fprintf(w, "  and each of %d more, which --json lists, %s\n", more, text)
		}
	}
	fmt.Fprintln(w)
}

// printImported shows what a file has, and what to do with it.
func printImported(
	w io.Writer, imported definitions.Imported, file string, variables []string, outputs topology.Outputs,
) error {
	kinds := map[definitions.Kind]int{}
	for _, item := range imported.Items {
		kinds[item.Kind]++
	}
	fmt.Fprintf(w, "%s has %s. To declare it, write this into Pulumi.%s.yaml, and run `warren up%s`:\n", file,
		countKinds(kinds), outputs.Stack, stackFlag(outputs.Stack))
	files := strings.Join(append(outputs.Application, file), ", ")
	_, err := fmt.Fprintf(w, "  warren:application: [%s]\n", files)
	if len(imported.Plugins) > 0 {
		fmt.Fprintf(w, "Add to warren:plugins: %s\n", strings.Join(imported.Plugins, ", "))
	}
	for _, plugin := range imported.Plugins {
		if _, shipped := topology.ShippedPlugins[plugin]; !shipped {
			fmt.Fprintf(w, "%s does not come with RabbitMQ: bring it by warren:pluginFiles\n", plugin)
		}
	}
	if len(variables) > 0 {
		fmt.Fprintf(w, "The passwords in its addresses are left out. Deployments need these variables: %s\n",
			strings.Join(variables, ", "))
	}
	return err
}

// countKinds returns "2 users, 1 queue".
func countKinds(count map[definitions.Kind]int) string {
	var parts []string
	for _, kind := range definitions.Kinds {
		if count[kind] > 0 {
			parts = append(parts, topology.Plural(count[kind], strings.TrimSuffix(string(kind), "s")))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "nothing")
}
