package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/interrupt"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/terminal"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/deadletters"
	"warren/operate/doctor"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/scenario"
)

// recoveryTimeout is how long `warren doctor --heal` waits for the cluster to recover.
const recoveryTimeout = 5 * time.Minute

func newDoctor(opts *options) *cobra.Command {
	var heal bool
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Say what is wrong, what it means, and which commands fix it",
		Long: "Say what is wrong with the cluster, what it means, and which commands fix it.\n\nThe exit status " +
			"is 1 if anything was found, warnings included. If a `warren verify` was killed, --heal\nfirst repairs " +
			"what it broke: packet filters, paused or stopped containers, limits, cookies.",
		Args: cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			ctx := cmd.Context()
			if heal {
				if err := repair(ctx, c, cmd.ErrOrStderr()); err != nil {
					return err
				}
			}
			answered := explainDelay(cmd.ErrOrStderr())
			examination, err := doctor.Examine(ctx, c, fault.Leftovers)
			answered()
			if err != nil {
				return err
			}
			diagnoses := doctor.Diagnose(examination)
			if opts.json {
				err = printJSON(cmd.OutOrStdout(), slices.Concat([]doctor.Diagnosis{}, diagnoses))
			} else {
				err = PrintDiagnoses(cmd.OutOrStdout(), diagnoses)
				noteDeadLetters(ctx, cmd.OutOrStdout(), c, examination.Status.Queues)
			}
			if err == nil && len(diagnoses) > 0 {
				err = errDiagnosed
			}
			return err
		}),
	}
	cmd.Flags().BoolVar(&heal, "heal", false, "first undo what an interrupted warren verify has left")
	return cmd
}

// noteDeadLetters says which dead-letter queues have messages. That is no fault of the cluster.
func noteDeadLetters(ctx context.Context, out io.Writer, c *cluster.Cluster, queues doctor.Queues) {
	if !slices.ContainsFunc(queues, func(q plan.Queue) bool { return q.Messages.Or(0) > 0 }) {
		return
	}
	found, _ := deadletters.Find(ctx, c) // the diagnoses say why not
	for _, q := range queues {
		if n := q.Messages.Or(0); n > 0 && slices.Contains(found, rabbitmq.QueueName(q.QueueID)) {
			fmt.Fprintf(out, "%s has %s: `warren dead-letters list%s` says why they died.\n",
				terminal.Escape(doctor.QueueName(q.QueueID)), topology.Plural(n, "dead letter"), stackFlag(c.Stack()))
		}
	}
}

// repair undoes what a `warren verify` that was killed has left, and waits until the cluster has recovered.
// What is still wrong after that is for the diagnoses to say. An error means that it was interrupted, or that
// the faults belong to a run that is still going on.
func repair(ctx context.Context, c *cluster.Cluster, out io.Writer) error {
	release, err := fault.Claim(ctx, c)
	if err != nil {
		return err
	}
	defer release()
	defer interrupt.Explain(ctx, out)()
	err = scenario.Heal(ctx, scenario.ClusterRig{Cluster: c}, scenario.DefaultLimits().Heal)
	recovered := func(ctx context.Context) error { return doctor.WaitHealthy(ctx, c) }
	if err != nil {
		fmt.Fprintln(out, "could not heal all earlier faults:", err)
	} else if wait.AtMost(ctx, recoveryTimeout, recovered) != nil {
		fmt.Fprintln(out, "healed earlier faults; the cluster has not recovered yet")
	}
	return context.Cause(ctx)
}

// errDiagnosed makes the exit status say what the diagnoses have said already.
var errDiagnosed = errors.New("the doctor found problems")
