package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"warren/internal/english"
	"warren/internal/interrupt"
	"warren/internal/plan"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/deadletters"
	"warren/operate/doctor"
	"warren/verify"
	"warren/verify/fault"
)

func newDoctor(opts *options) *cobra.Command {
	var heal bool
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Diagnose problems and suggest commands that fix them",
		Long: `Examine the cluster, explain each problem and its impact, and suggest commands that fix it. The
suggested commands are only printed, never run.

If "warren verify" was killed, use --heal to undo the faults that it left behind: packet filters,
paused or stopped containers, resource limits and changed Erlang cookies.

Unlike "warren status", the doctor also logs in as your applications' users, searches the logs, and
looks inside the nodes, one node at a time.

` + exitStatusHelp,
		Example: `  # Find out what is wrong with a cluster
  warren doctor --stack prod

  # Clean up after a "warren verify" run that was killed
  warren doctor --heal`,
		Args: cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			ctx := cmd.Context()
			if heal {
				stopNotice := interrupt.PrintNoticeOnCancel(ctx, cmd.ErrOrStderr())
				err := verify.Heal(ctx, c, progress.To(cmd.ErrOrStderr()))
				stopNotice()
				if err != nil {
					return err
				}
			}

			stopNotice := printNoticeIfSlow(cmd.ErrOrStderr())
			examination, err := doctor.Examine(ctx, c, fault.Leftovers)
			stopNotice()
			if err != nil {
				return err
			}

			diagnoses := doctor.Diagnose(examination)
			notes := doctor.Notes(examination)
			if opts.json {
				err = printJSON(cmd.OutOrStdout(), append([]doctor.Diagnosis{}, slices.Concat(diagnoses, notes)...))
			} else {
				err = errors.Join(printDoctorNotes(cmd.OutOrStdout(), notes),
					printDiagnoses(cmd.OutOrStdout(), diagnoses))
				printDeadLetterHint(ctx, cmd.OutOrStdout(), c, examination.Status.Queues)
			}
			if err != nil {
				return err
			}
			var failures []doctor.Kind
			for _, diagnosis := range diagnoses {
				if diagnosis.Severity == doctor.Failure {
					failures = append(failures, doctor.Kind(diagnosis.Name))
				}
			}
			return healthError(failures)
		}),
	}
	cmd.Flags().BoolVar(&heal, "heal", false,
		"first heal the faults that an interrupted \"warren verify\" left behind")
	return cmd
}

// printDeadLetterHint lists the dead-letter queues that contain messages. This is not a diagnosis, because
// dead-lettered messages are not a problem of the cluster.
func printDeadLetterHint(ctx context.Context, out io.Writer, c *cluster.Cluster, queues doctor.Queues) {
	if !slices.ContainsFunc(queues, func(q plan.Queue) bool { return q.Messages.Or(0) > 0 }) {
		return
	}
	deadLetterQueues, err := deadletters.Find(ctx, c)
	if err != nil {
		fmt.Fprintln(out, "Could not look for dead-lettered messages:", terminal.Escape(err.Error()))
	}
	for _, q := range queues {
		if n := q.Messages.Or(0); n > 0 && slices.Contains(deadLetterQueues, rabbitmq.QueueName(q.QueueID)) {
			fmt.Fprintf(out, "%s contains %s. Run `warren dead-letters list%s` to see the reasons.\n",
				terminal.Escape(doctor.QueueName(q.QueueID)), english.Plural(n, "dead-lettered message"),
				stackFlag(c.Outputs().QualifiedStack()))
		}
	}
}
