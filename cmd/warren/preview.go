package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"warren/definitions"
	"warren/infra/deploy"
	"warren/internal/terminal"
)

func newPreview(opts *options) *cobra.Command {
	var flags deploy.Options
	cmd := opts.stackCommand(&flags, &cobra.Command{
		Use:   "preview [flags] [-- PULUMI_FLAG...]",
		Short: "Show the changes that \"warren up\" would make",
		Long: `Show the changes that "warren up" would make to the cluster, or the reason why it would refuse to
make them. The command fetches the stack's images, but does not change the cluster. With --upgrade,
--prune, --lost or --accept-loss, it only shows what "warren up" would do with the same flag.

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
		return opts.print(out, summary, func() error { return printSummary(out, summary) })
	})
	addDeploymentFlags(cmd, &flags)
	return cmd
}

// printSummary prints what a deployment would change, starting with what clients would notice.
func printSummary(out io.Writer, summary deploy.Summary) error {
	var text strings.Builder
	section := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(&text, "%s\n  %s\n\n", title, strings.ReplaceAll(strings.Join(lines, "\n"), "\n", "\n  "))
		}
	}
	var disruptive, others []string
	for _, change := range summary.Resources {
		if change.DisconnectsClients {
			disruptive = append(disruptive, change.String())
		} else {
			others = append(others, change.String())
		}
	}
	section("The clients of these containers will have to reconnect:", disruptive)
	section("Definitions:", definitions.Abridge(summary.Definitions))
	section("Containers, volumes and networks:", others)
	section("Warnings:", summary.Warnings)
	switch {
	case !summary.HasChanges:
		text.WriteString("Nothing would change.\n")
	case !summary.DisconnectsClients:
		text.WriteString("No running node or load balancer would restart.\n")
	}
	if summary.HasChanges {
		text.WriteString("To see every step that Pulumi would take, add `-- --diff`.\n")
	}
	_, err := io.WriteString(out, terminal.EscapeLines(text.String()))
	return err
}
