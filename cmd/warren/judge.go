package main

import (
	"io"

	"github.com/spf13/cobra"

	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/report"
)

func newJudge(opts *options) *cobra.Command {
	return &cobra.Command{
		Use:   "judge FILE...",
		Short: "Judge the saved history of a verify run again",
		Long: "Read what became of every message of a run, and say whether a confirmed message was lost.\n" +
			"It needs no cluster, so that others can check a verdict.",
		Example: "  warren judge report/history/leader-killed.jsonl.gz",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, files []string) error {
			return opts.judge(cmd.OutOrStdout(), files)
		},
	}
}

// judge judges saved histories. It fails if one of them shows a broken promise.
func (o *options) judge(out io.Writer, files []string) error {
	promises := map[string]checker.Expectation{}
	for _, f := range fault.All() {
		promises[f.Name] = f.Expect
	}
	var run report.Run
	results := make([]checker.Result, len(files))
	for i, file := range files {
		h, err := history.Load(file)
		if err != nil {
			return err
		}
		results[i] = checker.Check(h, promises)
		run.Scenarios = append(run.Scenarios, report.Scenario{Name: h.Scenario, Verdict: results[i]})
	}
	err := o.print(out, results, func() error { return report.Print(out, run) })
	if err == nil && run.Status() != report.Passed {
		err = errPromiseBroken
	}
	return err
}
