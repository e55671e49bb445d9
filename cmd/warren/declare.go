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
		RunE: func(cmd *cobra.Command, names []string) error { return opts.declare(cmd, flags, names) },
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

func (o *options) declare(cmd *cobra.Command, flags declareFlags, names []string) error {
	c, err := o.open(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	if len(names) == 0 {
		names = ApplicationFiles(c.Outputs())
	}
	if flags.prune {
		if err := CheckPrune(names, ApplicationFiles(c.Outputs())); err != nil {
			return err
		}
	}
	state, err := live.Look(cmd.Context(), c)
	if err != nil {
		return err
	}
	desired, err := desiredBy(state, names)
	if err != nil {
		return err
	}
	passwords := live.Passwords(c.Outputs())
	if flags.check {
		return o.check(cmd.OutOrStdout(), definitions.Diff(desired, state.Actual, state.Owned, passwords))
	}
	results, err := state.Apply(cmd.Context(), desired, live.Options{
		Passwords: passwords, Prune: flags.prune, RestoreUsers: flags.restoreUsers,
	})
	return errors.Join(o.printResults(cmd.OutOrStdout(), results), err, live.Unusable(results, passwords))
}

// desiredBy reads an application for a cluster with that state, and fills in the environment's values.
func desiredBy(state *live.State, names []string) (*definitions.Application, error) {
	app, err := ReadApplication(state, names)
	if err != nil {
		return nil, err
	}
	return app.Fill(os.LookupEnv)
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
			if err := PrintChange(w, string(d.Verb), d.ID, "", d.Differences); err != nil {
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
	return PrintDeclared(w, results)
}
