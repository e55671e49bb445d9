package main

import (
	"io"

	"github.com/spf13/cobra"

	"warren/verify"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
)

func newJudge(opts *options) *cobra.Command {
	return &cobra.Command{
		Use:   "judge FILE...",
		Short: "Check the saved history of a \"warren verify\" run",
		Long: `Check the message histories that "warren verify" saved, and report whether a confirmed message was
lost. The command does not need a cluster, so anyone can use it to reproduce a result.

The exit status is 1 if a history fails the check.`,
		Example: `  # Check the history of one scenario
  warren judge report/history/leader-killed.jsonl.gz

  # Check all histories of a run
  warren judge report/history/*.jsonl.gz`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, files []string) error {
			return opts.checkHistories(cmd.OutOrStdout(), files)
		},
	}
}

// checkHistories checks saved histories and prints the results. It returns verify.ErrFailed unless
// they all pass.
func (o *options) checkHistories(out io.Writer, files []string) error {
	expectations := map[string]checker.Expectation{}
	for _, f := range fault.All() {
		expectations[f.Name] = f.Expect
	}
	var run report.Run
	results := make([]checker.Result, len(files))
	for i, file := range files {
		h, err := history.Load(file)
		if err != nil {
			return err
		}
		results[i] = checker.Check(h, expectations)
		run.Scenarios = append(run.Scenarios, report.Scenario{Name: h.Scenario, Verdict: results[i]})
	}
	if err := o.print(out, results, func() error { return report.Print(out, run) }); err != nil {
		return err
	}
	return verify.Verdict(run)
}
