package main

import (
	"github.com/spf13/cobra"

	"warren/internal/project"
	"warren/verify/fault"
	"warren/verify/traffic"
)

// completeStacks proposes the stacks that have a Pulumi.<name>.yaml in the working directory.
func completeStacks(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return project.Stacks("."), cobra.ShellCompDirectiveNoFileComp
}

// completeFaults proposes faults, with what they do.
func completeFaults(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var proposals []string
	for _, f := range fault.All() {
		proposals = append(proposals, f.Name+"\t"+f.Description)
	}
	return proposals, cobra.ShellCompDirectiveNoFileComp
}

// completeWorkloads proposes workloads, with what clients do.
func completeWorkloads(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var proposals []string
	for _, w := range traffic.AllWorkloads() {
		proposals = append(proposals, w.Name+"\t"+w.String())
	}
	return proposals, cobra.ShellCompDirectiveNoFileComp
}

// complete registers what a flag is completed with. The flag must exist.
func complete(cmd *cobra.Command, flag string, proposals cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, proposals); err != nil {
		panic(err)
	}
}
