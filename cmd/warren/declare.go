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
	"warren/infra/stackfile"
	"warren/internal/observe"
	"warren/internal/progress"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/topology"
)

// errDrift is returned by `warren declare --check` if the cluster differs from the definitions files.
var errDrift = errors.New("the cluster differs from the definitions files: run `warren declare` to apply " +
	"them, adding --prune to remove items or --restore-users to undo manual changes to users")

// errOverrides is returned by `warren declare --check` if the cluster has items that defeat the files.
var errOverrides = errors.New("the cluster has items that defeat the definitions files, and that Warren " +
	"leaves alone: delete each item that is listed as foreign, or add it to the files")

// declareFlags contains the flags of `warren declare`.
type declareFlags struct {
	// check only reports differences. prune removes items that are no longer in the files. restoreUsers undoes
	// manual changes to users. acceptLoss allows changes that discard messages.
	check, prune, restoreUsers, acceptLoss bool
}

func newDeclare(opts *options) *cobra.Command {
	var flags declareFlags
	command := &cobra.Command{
		Use:   "declare [FILE...]",
		Short: "Apply definitions files: create queues, users and policies",
		Long: `Create the virtual hosts, users, permissions, limits, exchanges, queues, bindings, parameters and
policies that the definitions files describe. By default, the command reads the files listed in the
warren:application setting.

Policies, limits and permissions are updated if they differ from the files. RabbitMQ cannot change an
existing exchange or queue, so if one differs, the command prints the differences and declares nothing.

Users and permissions that have left the stack's files are removed, and the connections that lose access
are closed. Other items that have left the files are only removed if you pass --prune. With --prune, you
accept that messages are lost if clients still publish to a removed queue.

Items that the files have never had are left alone. However, --check reports those that defeat the files:
administrators, further permissions of the files' users, and policies that displace the files' policies.

The command only takes access away, and makes no other change, if it would remove a queue that has messages,
set a length limit that drops messages, or break a dead-letter or alternate route that works. Only
--accept-loss overrides that.

Items from a FILE that is not in warren:application do not count as drift afterwards. However, --prune
removes them unless you pass that file again, and the stack's own users lose permissions that only it has.

With --json, the output is a list of the differences, which is empty if --check finds none.`,
		Example: `  # Apply the stack's definitions files
  warren declare

  # Check for drift without changing anything, for example in CI
  warren declare --check

  # Apply the files, and remove the items that were deleted from them
  warren declare --prune

  # Apply one additional file
  warren declare reports.yaml`,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, files []string) error {
			return opts.declare(cmd, c, flags, files)
		}),
	}
	command.Flags().BoolVar(&flags.check, "check", false,
		"only report differences, and exit with status 1 if there are any")
	command.Flags().BoolVar(&flags.prune, "prune", false,
		"remove items that are no longer in the files (refused if they have messages or consumers)")
	command.Flags().BoolVar(&flags.restoreUsers, "restore-users", false,
		"recreate users that were deleted manually, and reset passwords that were changed manually")
	command.Flags().BoolVar(&flags.acceptLoss, observe.AcceptLossFlag, false,
		"apply the files even if that discards messages or breaks a dead-letter or alternate route")
	command.MarkFlagsMutuallyExclusive("check", "prune")
	command.MarkFlagsMutuallyExclusive("check", "restore-users")
	return command
}

func (o *options) declare(cmd *cobra.Command, c *cluster.Cluster, flags declareFlags, files []string) error {
	hasOwnFiles := len(files) > 0
	if !hasOwnFiles {
		files = o.stackFiles(c.Outputs())
	}
	state, err := live.Read(cmd.Context(), c)
	if err != nil {
		return err
	}
	desired, err := readDesiredDefinitions(state, files)
	if err != nil {
		return err
	}
	passwords := live.Passwords(c.Outputs())
	plan := definitions.Diff(desired, state.Actual, state.Owned, passwords)
	target, err := state.Target()
	if err != nil {
		return err
	}
	transition := definitions.NewTransition(state.Actual, desired, plan, flags.prune)
	for _, warning := range transition.Warnings(target.Series) {
		cmd.PrintErrln("warning:", warning)
	}
	applyOptions := live.Options{
		Passwords: passwords, Prune: flags.prune, RestoreUsers: flags.restoreUsers, AcceptLoss: flags.acceptLoss,
		Validator: newValidator(cmd, c), Files: files, Progress: progress.To(cmd.ErrOrStderr()),
	}
	if flags.check {
		// The items of the stack's other files are no drift.
		if hasOwnFiles && !applyOptions.IsWholeStack(c.Outputs()) {
			plan.Changes = slices.DeleteFunc(plan.Changes, func(change definitions.Change) bool {
				return change.Verb == definitions.Remove
			})
		}
		access, _ := state.PlanAccess(desired, plan, applyOptions) // Check reports the error.
		plan.Changes = slices.DeleteFunc(plan.Changes, access.IsExtra)
		driftErr := o.reportDrift(cmd.OutOrStdout(), plan, state.Overrides(desired))
		if err := state.Check(cmd.Context(), desired, plan, applyOptions); err != nil {
			return fmt.Errorf("the cluster differs from the definitions files, which cannot be applied:\n%w", err)
		}
		return driftErr
	}

	results, err := state.Apply(cmd.Context(), desired, applyOptions)
	// Apply can fail halfway, so its results are printed and checked even after an error.
	printErr := o.printResults(cmd.OutOrStdout(), results)
	passwordErr := live.CheckPasswords(results, passwords)
	return errors.Join(printErr, err, passwordErr)
}

// stackFiles returns the paths of the stack's definitions files. The stack file takes precedence over the
// last deployment, so that a user who has moved to a newly listed file is not taken for removed.
func (o *options) stackFiles(outputs topology.Outputs) []string {
	if files, isSet := stackfile.DefinitionsFiles(".", outputs.Stack); isSet && o.outputsFile == "" {
		outputs.Application = files
	}
	return live.StackFiles(outputs)
}

// newValidator returns a [live.Validator], which validates definitions on a temporary node before they are
// applied to the cluster.
func newValidator(cmd *cobra.Command, c *cluster.Cluster) live.Validator {
	return live.Validator{Engines: c.Engines(), Stack: c.Outputs().QualifiedStack(), OnStart: func() {
		cmd.PrintErrln("Validating the definitions on a temporary node.")
	}}
}

// readDesiredDefinitions reads definitions files for the cluster with the given state, and expands the
// environment variables in them.
func readDesiredDefinitions(state *live.State, files []string) (*definitions.Application, error) {
	app, err := readApplication(state, files)
	if err != nil {
		return nil, err
	}
	return state.WithDefaultUser(app).ExpandSecrets(os.LookupEnv)
}

// drift describes an item that differs between the definitions files and the cluster. It is one entry in
// the JSON output of --check.
type drift struct {
	definitions.ID
	// Verb is the change that `warren declare` would make, such as "update", or else verbForeign.
	Verb        definitions.Verb         `json:"action"`
	Differences []definitions.Difference `json:"differences,omitempty"`
	// Reason says how a foreign item defeats the files.
	Reason string `json:"reason,omitempty"`
}

// verbForeign marks a [definitions.Override].
const verbForeign definitions.Verb = "foreign"

// reportDrift prints the changes that the plan would make, and the overrides. It returns an error if there
// are any.
func (o *options) reportDrift(w io.Writer, plan definitions.Plan, overrides []definitions.Override) error {
	drifts := []drift{}
	for _, change := range plan.Changes {
		drifts = append(drifts, drift{ID: change.ID, Verb: change.Verb, Differences: change.Differences})
	}
	for _, override := range overrides {
		drifts = append(drifts, drift{ID: override.ID, Verb: verbForeign, Reason: override.Reason})
	}
	if o.json {
		if err := printJSON(w, drifts); err != nil {
			return err
		}
	} else {
		for _, d := range drifts {
			if err := printChange(w, string(d.Verb), d.ID, d.Reason, d.Differences); err != nil {
				return err
			}
		}
		if _, err := fmt.Fprintf(w, "%d up to date, %s\n", len(plan.Present), plan.Summary()); err != nil {
			return err
		}
	}
	var errs []error
	if len(plan.Changes) > 0 {
		errs = append(errs, errDrift)
	}
	if len(overrides) > 0 {
		errs = append(errs, errOverrides)
	}
	return errors.Join(errs...)
}

// printResults prints the outcome for each definition, as text or as JSON.
func (o *options) printResults(w io.Writer, results []live.Result) error {
	if o.json {
		return printJSON(w, append([]live.Result{}, results...))
	}
	return printDeclared(w, results)
}

// printDeclared prints a line for each definition that differed from the cluster, followed by the number of
// definitions that were already up to date.
func printDeclared(w io.Writer, results []live.Result) error {
	present := 0
	for _, r := range results {
		if r.Outcome == live.Present {
			present++
			continue
		}
		if err := printChange(w, string(r.Outcome), r.ID, r.Reason, r.Differences); err != nil {
			return err
		}
	}
	if present == 0 {
		return nil
	}
	_, err := fmt.Fprintf(w, "present  %d\n", present)
	return err
}

// printChange prints one applied or planned change. If the change was not made, reason explains why.
func printChange(
	w io.Writer, verb string, id definitions.ID, reason string, differences []definitions.Difference,
) error {
	if reason != "" {
		reason = ": " + reason
	}
	if _, err := fmt.Fprintf(w, "%-7s  %s\n", verb, terminal.Escape(id.String()+reason)); err != nil {
		return err
	}
	for _, d := range differences {
		line := fmt.Sprintf("%s: %s, wanted %s", d.Property, d.Found, d.Want)
		if _, err := fmt.Fprintf(w, "         %s\n", terminal.Escape(line)); err != nil {
			return err
		}
	}
	return nil
}
