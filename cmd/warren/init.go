package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"warren/infra/deploy"
	"warren/infra/scaffold"
	"warren/internal/project"
	"warren/internal/terminal"
	"warren/topology"
)

func newInit(opts *options) *cobra.Command {
	var choices scaffold.Choices
	var yes bool
	// The flags that fill in choices have their own set, so that the command can tell whether any of them was
	// given.
	choiceFlags := pflag.NewFlagSet("", pflag.ContinueOnError)
	choiceFlags.StringArrayVar(&choices.Hosts, "host", nil,
		"`HOST` to run a node on: USER@MACHINE for SSH, or a "+
			"Docker engine URL. Append =ADDRESS if clients and other hosts use a different address. Repeat for each "+
			"host, at least three (default: this machine)")
	choiceFlags.StringVar((*string)(&choices.TLS), "tls", "",
		"TLS `MODE`: off, optional or required (default: required with --host, otherwise off)")
	choiceFlags.BoolVar(&choices.Monitoring, "monitoring", false,
		"deploy Prometheus and Alertmanager with the cluster")
	choiceFlags.StringVar(&choices.Image, "image", topology.OfficialImage, "RabbitMQ container `IMAGE`")
	choiceFlags.StringVar(&choices.HAProxyImage, "haproxy-image", topology.OfficialHAProxyImage,
		"HAProxy container `IMAGE`")
	choiceFlags.StringVar(&choices.Backend, "backend", "",
		"`URL` of the Pulumi state backend for a new project "+
			"(default: PULUMI_BACKEND_URL, or a directory in ~/.warren)")

	cmd := &cobra.Command{
		Use:   "init STACK",
		Short: "Create the configuration files for a new cluster",
		Long: `In an empty directory, create a Pulumi project with one stack. If the current directory already
contains a project, the command adds a stack to it. Nothing is deployed until you run "warren up".

In a terminal, the command prompts for any choices that you did not give as flags.

If Pulumi.<stack>.yaml already exists, the command only creates the stack in Pulumi. This lets you set
secrets or import a state before the first deployment.`,
		Example: `  # Set up a cluster on this machine, with the default choices
  warren init dev --yes

  # Set up a monitored cluster on three hosts that are reachable over SSH
  warren init prod --monitoring \
    --host root@192.0.2.1 --host root@192.0.2.2 --host root@192.0.2.3`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			out := cmd.OutOrStdout()
			if len(args) == 0 && !cmd.Flags().Changed("stack") {
				return errors.New("specify a name for the stack, as in `warren init prod`")
			}
			stack := opts.stack
			if len(args) > 0 {
				stack = args[0]
			}

			// If the stack file already exists, keep it, and only create the stack in Pulumi below.
			if slices.Contains(project.Stacks("."), project.ShortName(stack)) {
				if anyFlagChanged(choiceFlags) {
					return fmt.Errorf("%s already exists and was not changed: edit the file instead",
						project.StackFile(stack))
				}
			} else {
				if err := scaffold.CheckDirectory("."); err != nil {
					return err
				}
				if !yes && terminal.Is(os.Stdin) {
					if err := promptForChoices(ctx, cmd.InOrStdin(), out, &choices, choiceFlags.Changed); err != nil {
						return err
					}
				}
				files, err := scaffold.Create(ctx, ".", stack, choices, cmd.ErrOrStderr())
				if err != nil {
					return err
				}
				fmt.Fprintf(out, "Wrote %s.\n", strings.Join(files, ", "))
			}

			s, err := deploy.Open(ctx, ".", stack, deploy.Options{Stdout: out, Stderr: cmd.ErrOrStderr()})
			if err != nil {
				return err
			}
			if err := s.Init(ctx); err != nil {
				return err
			}
			_, err = fmt.Fprintf(out, "The state of stack %s is stored in %s. Run `warren up%s` to deploy it.\n",
				stack, s.Backend(), stackFlag(stack))
			return err
		},
	}
	cmd.Flags().AddFlagSet(choiceFlags)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "accept the defaults instead of prompting")
	return cmd
}

// anyFlagChanged reports whether any of the flags was set on the command line.
func anyFlagChanged(flags *pflag.FlagSet) bool {
	changed := false
	flags.VisitAll(func(f *pflag.Flag) { changed = changed || f.Changed })
	return changed
}

// stackFlag returns the " --stack NAME" suffix for a suggested command, or "" for the default stack.
func stackFlag(stack string) string {
	if stack == defaultStack() {
		return ""
	}
	return " --stack " + stack
}

// promptForChoices prompts for each choice whose flag was not given, and stores the answers in choices.
func promptForChoices(
	ctx context.Context, in io.Reader, out io.Writer, choices *scaffold.Choices,
	isFlagSet func(flag string) bool,
) error {
	scanner := bufio.NewScanner(in)
	// prompt returns the user's answer, or "" without prompting if the flag was given.
	prompt := func(flag, question string) (string, error) {
		if isFlagSet(flag) {
			return "", nil
		}
		fmt.Fprint(out, question+" ")
		lines := make(chan string, 1)
		go func() {
			scanner.Scan()
			lines <- scanner.Text()
		}()
		select {
		case line := <-lines:
			return strings.TrimSpace(line), nil
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}

	hosts, err := prompt("host", "Hosts (three or more, such as root@192.0.2.1), or Enter for this machine:")
	if err != nil {
		return err
	}
	choices.Hosts = append(choices.Hosts, strings.Fields(strings.ReplaceAll(hosts, ",", " "))...)

	question := "Enable TLS? [y/N]"
	if len(choices.Hosts) > 0 {
		question = "Enable TLS? [Y/n]"
	}
	answer, err := prompt("tls", question)
	if err != nil {
		return err
	}
	answer = strings.ToLower(answer)
	switch {
	case strings.HasPrefix(answer, "y"):
		choices.TLS = topology.TLSRequired
	case strings.HasPrefix(answer, "n"):
		// On this machine, the answer is about the loopback address, so it must not outlast a new bindAddress.
		if len(choices.Hosts) > 0 {
			choices.TLS = topology.TLSOff
		}
	case answer != "":
		// The answer can be a mode such as "optional". scaffold.Create rejects invalid modes.
		choices.TLS = topology.TLS(answer)
	}

	answer, err = prompt("monitoring", "Deploy Prometheus and Alertmanager? [y/N]")
	if err != nil {
		return err
	}
	if strings.HasPrefix(strings.ToLower(answer), "y") {
		choices.Monitoring = true
	}
	return nil
}
