package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"warren/definitions"
	"warren/definitions/live"
	"warren/operate/cluster"
	"warren/topology"
)

// errDrift says that a cluster does not have what the application's files say.
var errDrift = errors.New("the cluster differs from the files: run `warren declare` to apply them, with " +
	"--prune to remove items, and with --restore-users to undo changes made to users by hand")

type declareFlags struct {
	check, prune, restoreUsers bool
}

func newDeclare(opts *options) *cobra.Command {
	var flags declareFlags
	command := &cobra.Command{
		Use:   "declare [FILE...]",
		Short: "Create the queues, users and policies that the application's files describe",
		Long: "Create what the application's files describe: virtual hosts, users and their rights, limits, " +
			"exchanges,\nqueues, bindings, parameters and policies. The stack's settings name the files, unless you " +
			"name some here.\n\nWhat exists already stays. Policies, limits and rights are changed if they differ. " +
			"RabbitMQ can't change\nexchanges and queues: if one differs, nothing is declared, and the differences " +
			"are shown.\n\nWhat the files do not name is left alone. Only --prune removes things, and only if an " +
			"earlier version of\nthe files had them.",
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, names []string) error {
			return opts.declare(cmd, c, flags, names)
		}),
	}
	command.Flags().BoolVar(&flags.check, "check", false,
		"change nothing; exit with 1 if the cluster differs from the files")
	command.Flags().BoolVar(&flags.prune, "prune", false,
		"remove what earlier files had and these don't; refused where messages or consumers are")
	command.Flags().BoolVar(&flags.restoreUsers, "restore-users", false,
		"restore users that were deleted by hand, and passwords that were changed by hand")
	command.MarkFlagsMutuallyExclusive("check", "prune")
	command.MarkFlagsMutuallyExclusive("check", "restore-users")
	return command
}

func (o *options) declare(cmd *cobra.Command, c *cluster.Cluster, flags declareFlags, names []string) error {
	if len(names) == 0 {
		names = applicationFiles(c.Outputs())
	}
	if flags.prune {
		if c.Outputs().InlineDefinitions {
			return fmt.Errorf("--prune would remove what the Pulumi program defines: run `%s=1 pulumi up` instead",
				topology.PruneVariable)
		}
		if err := checkPrune(names, applicationFiles(c.Outputs())); err != nil {
			return err
		}
	}
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	desired, err := desiredBy(state, names)
	if err != nil {
		return err
	}
	passwords := live.Passwords(c.Outputs())
	plan := definitions.Diff(desired, state.Actual, state.Owned, passwords)
	if flags.check {
		return o.check(cmd.OutOrStdout(), plan)
	}
	target, err := state.Target()
	if err != nil {
		return err
	}
	for _, warning := range desired.Warnings(target.Series, plan.Wanted()) {
		cmd.PrintErrln("warning:", warning)
	}
	results, err := state.Apply(cmd.Context(), desired, live.Options{
		Passwords: passwords, Prune: flags.prune, RestoreUsers: flags.restoreUsers, Trial: trialOf(cmd, c),
	})
	return errors.Join(o.printResults(cmd.OutOrStdout(), results), err, live.CheckPasswords(results, passwords))
}

// trialOf returns the throw-away node of a stack.
func trialOf(cmd *cobra.Command, c *cluster.Cluster) live.Trial {
	return live.Trial{Engines: c.Engines(), Stack: c.Stack(), Begins: func() {
		cmd.PrintErrln("Trying the definitions on a throw-away node.")
	}}
}

// desiredBy reads an application for a cluster with that state, and fills in the environment's values.
func desiredBy(state *live.State, names []string) (*definitions.Application, error) {
	app, err := readApplication(state, names)
	if err != nil {
		return nil, err
	}
	return app.ExpandSecrets(os.LookupEnv)
}

// drift is what --check tells programs.
type drift struct {
	definitions.ID
	Verb        definitions.Verb         `json:"verb"`
	Differences []definitions.Difference `json:"differences,omitempty"`
}

// check tells what a declaration would do.
func (o *options) check(w io.Writer, plan definitions.Plan) error {
	drifts := []drift{}
	for _, change := range plan.Changes {
		drifts = append(drifts, drift{change.ID, change.Verb, change.Differences})
	}
	if o.json {
		if err := printJSON(w, drifts); err != nil {
			return err
		}
	} else {
		for _, d := range drifts {
			if err := printChange(w, string(d.Verb), d.ID, "", d.Differences); err != nil {
				return err
			}
		}
		if _, err := fmt.Fprintf(w, "%d up to date, %s\n", len(plan.Present), plan.Summary()); err != nil {
			return err
		}
	}
	if len(drifts) > 0 {
		return errDrift
	}
	return nil
}

// printResults prints what became of each thing.
func (o *options) printResults(w io.Writer, results []live.Result) error {
	if o.json {
		return printJSON(w, slices.Concat([]live.Result{}, results))
	}
	return printDeclared(w, results)
}

// printDeclared shows what became of each thing that was declared. What was there already is only counted.
func printDeclared(w io.Writer, results []live.Result) error {
	present := 0
	for _, r := range results {
		if r.Done == live.Present {
			present++
			continue
		}
		if err := printChange(w, string(r.Done), r.ID, r.Reason, r.Differences); err != nil {
			return err
		}
	}
	if present == 0 {
		return nil
	}
	_, err := fmt.Fprintf(w, "present  %d\n", present)
	return err
}

// printChange shows one thing that was changed, or should be: word says how, and reason why not.
func printChange(
	w io.Writer, word string, id definitions.ID, reason string, differences []definitions.Difference,
) error {
	if reason != "" {
		reason = ": " + reason
	}
	if _, err := fmt.Fprintf(w, "%-7s  %s%s\n", word, id, reason); err != nil {
		return err
	}
	for _, d := range differences {
		if _, err := fmt.Fprintf(w, "         %s: %s, wanted %s\n", d.Property, d.Found, d.Want); err != nil {
			return err
		}
	}
	return nil
}
