package main

import (
	"github.com/spf13/cobra"

	"warren/infra/deploy"
)

func newPreview(opts *options) *cobra.Command {
	var flags deploy.Options
	cmd := opts.stackCommand(&flags, &cobra.Command{
		Use:   "preview [flags] [-- PULUMI_FLAG...]",
		Short: "Show the changes that \"warren up\" would make",
		Long: `Show the changes that "warren up" would make to the cluster, or the reason why it would refuse to
make them. The command fetches the stack's images, but does not change the cluster. With --upgrade,
--prune, --lost or --accept-loss, it only shows what "warren up" would do with the same flag.

The summary names the settings that differ from the last successful deployment, except for a secret that
has only changed its value.

The exit status is 0 whether or not there are changes, and 1 for a refusal. With --json, the keys
"hasChanges" and "disconnectsClients" sum up the changes, and every change is listed.

Arguments after "--" are passed to Pulumi, whose own output then replaces the summary.`,
		Example: `  # Preview the next deployment
  warren preview --stack prod

  # Show Pulumi's detailed diff
  warren preview --stack prod -- --diff`,
	}, func(cmd *cobra.Command, s *deploy.Stack) error {
		if err := s.EnsureImages(cmd.Context()); err != nil {
			return err
		}
		if len(flags.PulumiFlags) > 0 && !opts.json {
			return s.Preview(cmd.Context())
		}
		summary, err := s.Summarize(cmd.Context())
		if err != nil {
			return err
		}
		out := cmd.OutOrStdout()
		return opts.print(out, summary, func() error { return summary.Print(out) })
	})
	addDeploymentFlags(cmd, &flags)
	return cmd
}
