package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"warren/infra/deploy"
	"warren/infra/program"
	"warren/internal/project"
)

func newPreview(opts *options) *cobra.Command {
	var flags deploy.Options
	cmd := opts.stackCommand(&flags, &cobra.Command{
		Use:   "preview [flags] [-- PULUMI_FLAG...]",
		Short: "Show what `warren up` would change, or why it would be refused",
	}, func(cmd *cobra.Command, s *deploy.Stack) error {
		if err := s.Images(cmd.Context()); err != nil {
			return err
		}
		return s.Preview(cmd.Context())
	})
	addDeploymentFlags(cmd, &flags)
	return cmd
}

func newUp(opts *options) *cobra.Command {
	var flags deploy.Options
	cmd := opts.stackCommand(&flags, &cobra.Command{
		Use:   "up [flags] [-- PULUMI_FLAG...]",
		Short: "Create or update the cluster and its queues",
		Long: "Create or update the cluster that Pulumi.<stack>.yaml describes, with the application's queues " +
			"and users:\nget the images, repair what a killed run has left, and run `pulumi up`. It can be " +
			"repeated at any time.\n\nThe deployment of a protected stack is shown and asked for first. Without a " +
			"terminal, one that restarts\nnodes needs --yes.",
	}, func(cmd *cobra.Command, s *deploy.Stack) error {
		if err := s.Images(cmd.Context()); err != nil {
			return err
		}
		if err := s.Up(cmd.Context()); err != nil {
			return err
		}
		outputs, err := s.Addresses()
		if err != nil {
			return err
		}
		if len(outputs.Monitors()) > 0 {
			if err := opts.endMaintenance(cmd); err != nil {
				cmd.PrintErrf("If `warren stop` has silenced alerts, run `warren start --all` to end that: %v\n", err)
			}
		}
		return printAddresses(cmd.OutOrStdout(), outputs, opts.stack)
	})
	addDeploymentFlags(cmd, &flags)
	cmd.Flags().BoolVarP(&flags.Yes, "yes", "y", false, "deploy a protected stack without asking")
	return cmd
}

func addDeploymentFlags(cmd *cobra.Command, flags *deploy.Options) {
	cmd.Flags().StringArrayVarP(&flags.Config, "config", "c", nil,
		"a setting for this run only, as `KEY=VALUE`; the next run without it takes it back")
	cmd.Flags().BoolVar(&flags.Upgrade, "upgrade", false, "deploy the images that have the stack's tags now")
	cmd.Flags().BoolVar(&flags.Prune, "prune", false,
		"remove what the application's files no longer have; refused where messages or consumers are")
	cmd.Flags().BoolVar(&flags.Lost, "lost", false,
		"confirm that all containers and volumes of the stack are lost, and make a new cluster")
}

func newDown(opts *options) *cobra.Command {
	var flags deploy.Options
	cmd := opts.stackCommand(&flags, &cobra.Command{
		Use:   "down [flags] [-- PULUMI_FLAG...]",
		Short: "Delete the cluster with all its messages",
		Long: "Delete the cluster with all its messages, and the stack's state. Its file stays.\n\n" +
			"A stack is protected from this unless its file says `warren:protect: false`.",
	}, func(cmd *cobra.Command, s *deploy.Stack) error {
		err := s.Down(cmd.Context())
		if protected, ok := errors.AsType[*deploy.ProtectedError](err); ok {
			if c, err := opts.open(cmd.Context()); err == nil {
				defer c.Close()
				protected.AtStake = c.AtStake(cmd.Context())
			}
		}
		return err
	})
	cmd.Flags().BoolVar(&flags.Lost, "lost", false,
		"confirm that all containers and volumes of the stack are lost, and forget it")
	return cmd
}

func newImages(opts *options) *cobra.Command {
	var faultTools bool
	cmd := opts.stackCommand(&deploy.Options{}, &cobra.Command{
		Use:   "images",
		Short: "Get the stack's container images, and copy them to its hosts",
		Args:  cobra.NoArgs,
	}, func(cmd *cobra.Command, s *deploy.Stack) error {
		if faultTools {
			return s.FaultTools(cmd.Context())
		}
		return s.Images(cmd.Context())
	})
	cmd.Flags().BoolVar(&faultTools, "fault-tools", false,
		"the images that faults of the network, of disks and of clocks need")
	return cmd
}

// stackCommand completes a command that works on a stack with Pulumi. What follows "--" is for Pulumi.
func (o *options) stackCommand(
	flags *deploy.Options, cmd *cobra.Command, work func(*cobra.Command, *deploy.Stack) error,
) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := o.checkStackIsMeant(cmd, args); err != nil {
			return err
		}
		flags.PulumiFlags, flags.Stdout, flags.Stderr = args, cmd.OutOrStdout(), cmd.ErrOrStderr()
		s, err := deploy.Open(cmd.Context(), ".", o.stack, *flags)
		if err != nil {
			return err
		}
		defer context.AfterFunc(cmd.Context(), func() {
			cmd.PrintErrln("\nInterrupted. Ctrl-C and SIGTERM stop Pulumi; a SIGINT to warren alone does not.")
		})()
		return work(cmd, s)
	}
	return cmd
}

// checkStackIsMeant refuses every other way to name a stack than --stack: a slip must not hit the default
// one.
func (o *options) checkStackIsMeant(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
		return fmt.Errorf("%s takes no argument %s: a stack is named by --stack", cmd.Name(), args[0])
	}
	for _, flag := range []string{"outputs", "json", "cluster"} {
		if cmd.Flags().Changed(flag) {
			return fmt.Errorf("%s takes no --%s", cmd.Name(), flag)
		}
	}
	for _, variable := range []string{"STACK", "PULUMI_STACK"} {
		if name := os.Getenv(variable); name != "" && name != o.stack && !cmd.Flags().Changed("stack") {
			return fmt.Errorf("%s is set in the environment, and does not count: name the stack by --stack", variable)
		}
	}
	return nil
}

// newLanguagePlugin returns the command by which Pulumi runs the program of a project that init has made.
func newLanguagePlugin(*options) *cobra.Command {
	return &cobra.Command{
		Use: "pulumi-language [FLAG...] ENGINE", Hidden: true, Args: cobra.MinimumNArgs(1),
		DisableFlagParsing: true, // they are for logs and traces
		RunE: func(cmd *cobra.Command, args []string) error {
			return program.ServeLanguage(cmd.Context(), args[len(args)-1], cmd.OutOrStdout())
		},
	}
}

func newPulumi(*options) *cobra.Command {
	return &cobra.Command{
		Use:                "pulumi ARGUMENT...",
		Short:              "Run one of Pulumi's own commands, with the project's state and passphrase",
		Example:            "  warren pulumi config set --secret warren:adminPassword --stack prod",
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, _, err := deploy.Activate(cmd.Context(), ".", cmd.ErrOrStderr()); err != nil {
				return err
			}
			pulumi, err := exec.LookPath("pulumi")
			if err != nil {
				return project.ErrNoPulumi
			}
			return syscall.Exec(pulumi, append([]string{"pulumi"}, args...), os.Environ())
		},
	}
}

func newEnv(*options) *cobra.Command {
	return &cobra.Command{
		Use:     "env",
		Short:   "Print the environment in which Pulumi's own commands work on the project's stacks",
		Example: `  eval "$(warren env)"`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, env, err := deploy.Activate(cmd.Context(), ".", cmd.ErrOrStderr())
			for _, name := range slices.Sorted(maps.Keys(env)) {
				fmt.Fprintf(cmd.OutOrStdout(), "export %s='%s'\n", name, strings.ReplaceAll(env[name], "'", `'\''`))
			}
			return err
		},
	}
}
