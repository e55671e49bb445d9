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
	"warren/internal/terminal"
)

func newUp(opts *options) *cobra.Command {
	var flags deploy.Options
	cmd := opts.stackCommand(&flags, &cobra.Command{
		Use:   "up [flags] [-- PULUMI_FLAG...]",
		Short: "Create or update the cluster and its definitions",
		Long: `Create or update the cluster that Pulumi.<stack>.yaml describes, including the queues and users in its
definitions files. The command fetches the images, cleans up after any deployment that was killed,
repairs a state that has lost track of the cluster, and runs "pulumi up". It is safe to run again at any time.

The output starts with the changed settings and definitions, and announces each restart of a node or a load
balancer before it begins. To see all restarts in advance, run "warren preview".

For a protected stack, the command shows the changes and asks for confirmation first. Without a
terminal, a deployment that restarts or removes a node or a load balancer of a protected stack
requires --yes.

A deployment that would discard messages waits for their consumers, or is refused unless you pass
--accept-loss. With --prune, you accept that messages are lost if clients still publish to a removed
queue.

Arguments after "--" are passed to Pulumi, whose own output then replaces Warren's.`,
		Example: `  # Deploy the project's only stack
  warren up

  # Deploy a protected stack from a script
  warren up --stack prod --yes

  # Upgrade to the images that the stack's tags currently point to
  warren up --stack prod --upgrade

  # Show every step that Pulumi takes
  warren up -- --diff`,
	}, func(cmd *cobra.Command, s *deploy.Stack) error {
		if err := s.Up(cmd.Context()); err != nil {
			return err
		}
		outputs, err := s.Addresses()
		if err != nil {
			return err
		}
		if len(outputs.Monitors()) > 0 {
			// The deployment has started any nodes that `warren stop` had stopped, so remove the silences of their
			// alerts.
			if err := opts.endMaintenance(cmd); err != nil {
				cmd.PrintErrf("If `warren stop` has silenced alerts, run `warren start --all` to remove the silences: "+
					"%v\n", err)
			}
		}
		return printAddresses(cmd.OutOrStdout(), outputs, opts.stack)
	})
	addDeploymentFlags(cmd, &flags)
	cmd.Flags().BoolVarP(&flags.Yes, "yes", "y", false, "deploy a protected stack without asking")
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		if terminal.Is(cmd.InOrStdin()) && terminal.Is(cmd.OutOrStdout()) {
			flags.Confirm = func(text string) error { return confirm(cmd, false, text) }
		}
		flags.MessagesAtRisk = func() bool {
			c, err := opts.open(cmd.Context())
			if err != nil {
				return false // The stack has not been deployed, or the deployment reports the problem.
			}
			defer c.Close()
			return c.HasMessagesAtRisk(cmd.Context())
		}
	}
	return cmd
}

func addDeploymentFlags(cmd *cobra.Command, flags *deploy.Options) {
	cmd.Flags().StringArrayVarP(&flags.Config, "config", "c", nil,
		"override a setting for this run only, as `KEY=VALUE` (the next run without it reverts the change)")
	cmd.Flags().BoolVar(&flags.Upgrade, "upgrade", false,
		"deploy the images that the stack's tags currently point to")
	cmd.Flags().BoolVar(&flags.Prune, "prune", false,
		"remove items that are no longer in the definitions files (refused if they have messages or consumers)")
	cmd.Flags().BoolVar(&flags.Lost, "lost", false,
		"confirm that any data that cannot be found is lost; if none is found, create a new cluster")
	cmd.Flags().BoolVar(&flags.ReplaceSecrets, "replace-secrets", false,
		"generate new passwords, a new Erlang cookie and a new CA, while all nodes are stopped")
	addAcceptLossFlag(cmd, &flags.AcceptLoss)
}

func newDown(opts *options) *cobra.Command {
	var flags deploy.Options
	cmd := opts.stackCommand(&flags, &cobra.Command{
		Use:   "down",
		Short: "Delete the cluster and all its messages",
		Long: `Delete the cluster, all its messages and the stack's Pulumi state. Pulumi.<stack>.yaml is kept.

Stacks are protected from deletion unless warren:protect is set to false. If the project has several
stacks, name the stack with --stack, or confirm the selected stack at the prompt.

The command fails if the cluster exists but is not recorded in the current Pulumi backend. It deletes
nothing while one of your own containers is attached to the stack's network.`,
		Example: `  # Delete the stack "dev"
  warren down --stack dev

  # Remove the state of a stack whose containers and volumes no longer exist
  warren down --stack staging --lost`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() == 0 {
				return usageErrorf("down does not run Pulumi's destroy: for its flags, use `warren pulumi destroy`")
			}
			return nil
		},
	}, func(cmd *cobra.Command, s *deploy.Stack) error {
		var ask func(string) error
		if terminal.Is(cmd.InOrStdin()) {
			ask = func(text string) error { return confirm(cmd, false, text) }
		}
		if err := s.ConfirmDown(cmd.Context(), cmd.Flags().Changed("stack"), ask); err != nil {
			return err
		}
		err := s.Down(cmd.Context())
		if protected, ok := errors.AsType[*deploy.ProtectedError](err); ok {
			// The number of messages only adds detail to the refusal, so a failure to get it is ignored.
			if c, openErr := opts.open(cmd.Context()); openErr == nil {
				defer c.Close()
				protected.AtStake = c.DescribeMessages(cmd.Context())
			}
		}
		return err
	})
	cmd.Flags().BoolVar(&flags.Lost, "lost", false,
		"confirm that all of the stack's containers and volumes are lost, and remove its state")
	return cmd
}

func newImages(opts *options) *cobra.Command {
	var faultTools bool
	cmd := opts.stackCommand(&deploy.Options{}, &cobra.Command{
		Use:   "images",
		Short: "Fetch the stack's container images and copy them to its hosts",
		Long: `Fetch the container images that the stack uses, and copy them to its hosts. "warren up" does this
automatically, so you only need this command to prepare a deployment or a fault test in advance.`,
		Example: `  # Fetch the images ahead of a deployment
  warren images --stack prod

  # Prepare the additional images that "warren verify" uses
  warren images --fault-tools`,
		Args: cobra.NoArgs,
	}, func(cmd *cobra.Command, s *deploy.Stack) error {
		if faultTools {
			return s.EnsureFaultImages(cmd.Context())
		}
		return s.EnsureImages(cmd.Context())
	})
	cmd.Flags().BoolVar(&faultTools, "fault-tools", false,
		"prepare the images for network, disk and clock faults instead")
	return cmd
}

// stackCommand makes cmd open the Pulumi stack and call run with it. Arguments after "--" are passed to
// Pulumi. It returns cmd.
func (o *options) stackCommand(
	flags *deploy.Options, cmd *cobra.Command, run func(*cobra.Command, *deploy.Stack) error,
) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := o.checkStackSelection(cmd, args); err != nil {
			return err
		}
		flags.PulumiFlags = args
		flags.IsFallback = o.isFallbackStack
		flags.Stdout = cmd.OutOrStdout()
		flags.Stderr = cmd.ErrOrStderr()
		deploy.StartLogins(cmd.Context(), ".", o.stack)
		s, err := deploy.Open(cmd.Context(), ".", o.stack, *flags)
		if err != nil {
			return err
		}
		o.announceStack(cmd)
		cancelInterruptNotice := context.AfterFunc(cmd.Context(), func() {
			cmd.PrintErrln("\nInterrupted. Ctrl-C and SIGTERM stop Pulumi, but a SIGINT sent only to warren does not.")
		})
		defer cancelInterruptNotice()
		return run(cmd, s)
	}
	return cmd
}

// announceStack says which stack and backend a command acts on, because both can come from Pulumi's
// settings instead of the command line.
func (o *options) announceStack(cmd *cobra.Command) {
	if root, err := project.Find("."); err == nil && o.outputsFile == "" && !o.json {
		backend := project.Backend(cmd.Context(), root)
		cmd.PrintErrf("Using stack %s in %s.\n", o.stack, project.DescribeBackend(backend))
	}
}

// checkStackSelection rejects the ways of selecting a stack that Warren does not support. Otherwise a
// mistake such as `warren down prod` would act on the default stack.
func (o *options) checkStackSelection(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
		return usageErrorf("%s does not accept the argument %s: select a stack with --stack", cmd.Name(), args[0])
	}
	// These flags are global, but do not apply to commands that act on a whole Pulumi stack. Only the preview
	// has a result to print as JSON.
	for _, flag := range []string{"outputs", "json", "cluster"} {
		if cmd.Flags().Changed(flag) && (flag != "json" || cmd.Name() != "preview") {
			return usageErrorf("%s does not accept --%s", cmd.Name(), flag)
		}
	}
	if name := os.Getenv("STACK"); name != "" && name != o.stack && !cmd.Flags().Changed("stack") {
		return errors.New("STACK is set in the environment, but warren does not use it: select the stack with " +
			"--stack")
	}
	return nil
}

// newLanguagePlugin returns the hidden command that Pulumi runs as the language plugin of a project created
// by `warren init`.
func newLanguagePlugin(*options) *cobra.Command {
	return &cobra.Command{
		Use: "pulumi-language [FLAG...] ENGINE", Hidden: true, Args: cobra.MinimumNArgs(1),
		DisableFlagParsing: true, // Pulumi passes flags for logging and tracing, which are ignored.
		RunE: func(cmd *cobra.Command, args []string) error {
			return program.ServeLanguage(cmd.Context(), args[len(args)-1], cmd.OutOrStdout())
		},
	}
}

func newPulumi(*options) *cobra.Command {
	return &cobra.Command{
		Use:   "pulumi ARGUMENT...",
		Short: "Run a Pulumi command with the project's state and passphrase",
		Long: `Run the Pulumi CLI with the state backend and the passphrase of this project. All arguments are
passed to Pulumi unchanged.`,
		Example: `  # Store a secret setting (Pulumi prompts for the value)
  warren pulumi config set --secret warren:adminPassword --stack prod

  # List the project's stacks
  warren pulumi stack ls`,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			root, _, err := deploy.Activate(cmd.Context(), ".", cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			stack := stackInPulumiArgs(args, project.DefaultStack(cmd.Context(), root))
			if err := deploy.RemoveForeignSalt(cmd.Context(), root, stack, cmd.ErrOrStderr()); err != nil {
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

// stackInPulumiArgs returns the stack that the arguments of a Pulumi command name, or else defaultStack.
func stackInPulumiArgs(args []string, defaultStack string) string {
	flags := lenientFlagSet()
	stack := flags.StringP("stack", "s", defaultStack, "")
	_ = flags.Parse(args) // Pulumi reports invalid arguments.
	return *stack
}

func newEnv(*options) *cobra.Command {
	return &cobra.Command{
		Use:   "env",
		Short: "Print the environment variables that Pulumi needs for this project",
		Long: `Print shell commands that set up the environment for this project, so that you can run "pulumi"
directly on its stacks.

If neither the project nor a Pulumi login names a backend, the variables select the backend and the
passphrase that "warren up" would use. They then override any later "pulumi login" in that shell.`,
		Example: `  # Set up the current shell for Pulumi
  eval "$(warren env)"`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, env, err := deploy.Activate(cmd.Context(), ".", cmd.ErrOrStderr())
			for _, name := range slices.Sorted(maps.Keys(env)) {
				fmt.Fprintf(cmd.OutOrStdout(), "export %s='%s'\n", name, strings.ReplaceAll(env[name], "'", `'\''`))
			}
			return err
		},
	}
}
