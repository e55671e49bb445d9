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
	"warren/internal/project"
	"warren/internal/terminal"
	"warren/topology"
)

func newInit(opts *options) *cobra.Command {
	var choices deploy.Choices
	var unasked bool
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.StringArrayVar(&choices.Hosts, "host", nil, "a `HOST` for one node, as USER@MACHINE for SSH, or as "+
		"the URL of its Docker engine; add =ADDRESS if it is reached at another one. Give three or more, or "+
		"none for this machine")
	flags.StringVar((*string)(&choices.TLS), "tls", "",
		"off, optional or required (default: required on several hosts, else off)")
	flags.BoolVar(&choices.Monitoring, "monitoring", false, "add Prometheus and Alertmanager")
	flags.StringVar(&choices.Image, "image", topology.OfficialImage, "the RabbitMQ image")
	flags.StringVar(&choices.HAProxyImage, "haproxy-image", topology.OfficialHAProxyImage, "the HAProxy image")
	flags.StringVar(&choices.Backend, "backend", "", "the `URL` at which Pulumi keeps the state of a new "+
		"project (default: PULUMI_BACKEND_URL, else a folder in ~/.warren)")
	cmd := &cobra.Command{
		Use:   "init STACK",
		Short: "Write the files of a new cluster into this folder",
		Long: "Write a Pulumi project with one stack into this folder, which must be empty, or add a stack to " +
			"the project\nhere. In a terminal, it asks for what the flags do not say. Nothing is deployed.\n\n" +
			"A stack that has its file already is only created in Pulumi, to set secrets or to import a state.",
		Example: "  warren init prod\n" +
			"  warren init prod --host root@192.0.2.1 --host root@192.0.2.2 --host root@192.0.2.3 --monitoring",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, out := cmd.Context(), cmd.OutOrStdout()
			if len(args) == 0 && !cmd.Flags().Changed("stack") {
				return errors.New("name the stack, as in `warren init prod`")
			}
			stack := append(args, opts.stack)[0]
			var written []string
			if slices.Contains(project.Stacks("."), stack) {
				chosen := false
				flags.VisitAll(func(f *pflag.Flag) { chosen = chosen || f.Changed })
				if chosen {
					return fmt.Errorf("%s is there already, and was not changed: edit it", project.StackFile(stack))
				}
			} else {
				err := deploy.CheckFolder(".")
				if err == nil && !unasked && terminal.Is(os.Stdin) {
					err = ask(ctx, cmd.InOrStdin(), out, &choices, flags.Changed)
				}
				if err == nil {
					written, err = deploy.Create(ctx, ".", stack, choices, cmd.ErrOrStderr())
				}
				if err != nil {
					return err
				}
				fmt.Fprintf(out, "Wrote %s.\n", strings.Join(written, ", "))
			}
			s, err := deploy.Open(ctx, ".", stack, deploy.Options{Stdout: out, Stderr: cmd.ErrOrStderr()})
			if err == nil {
				err = s.Init(ctx)
			}
			if err == nil {
				_, err = fmt.Fprintf(out, "Stack %s is in %s. `warren up%s` deploys it.\n", stack, s.Backend(),
					stackFlag(stack))
			}
			return err
		},
	}
	cmd.Flags().AddFlagSet(flags)
	cmd.Flags().BoolVarP(&unasked, "yes", "y", false, "ask nothing, and take the defaults")
	return cmd
}

// initialQueue returns the queue that init writes into app.yaml, if it has made the project here.
func initialQueue() string {
	if root, err := project.Find("."); err == nil && project.Read(root).Installed() {
		return "orders"
	}
	return ""
}

// stackFlag returns what commands need to work on a stack: nothing for the default one.
func stackFlag(stack string) string {
	if stack == defaultStack() {
		return ""
	}
	return " --stack " + stack
}

// ask asks for the choices whose flags were not given.
func ask(
	ctx context.Context, in io.Reader, out io.Writer, c *deploy.Choices, given func(flag string) bool,
) (err error) {
	lines := make(chan string, 3) // as many as there are questions
	scanner := bufio.NewScanner(in)
	answer := func(flag, question string) string {
		if given(flag) || err != nil {
			return ""
		}
		fmt.Fprint(out, question+" ")
		go func() { scanner.Scan(); lines <- scanner.Text() }()
		select {
		case line := <-lines:
			return strings.TrimSpace(line)
		case <-ctx.Done():
			err = context.Cause(ctx)
			return ""
		}
	}
	yes := func(text string) bool { return strings.HasPrefix(strings.ToLower(text), "y") }
	hosts := answer("host", "Hosts, three or more such as root@192.0.2.1, or Enter for this machine:")
	c.Hosts = append(c.Hosts, strings.Fields(strings.ReplaceAll(hosts, ",", " "))...)
	question := "TLS? [y/N]"
	if len(c.Hosts) > 0 {
		question = "TLS? [Y/n]"
	}
	switch text := strings.ToLower(answer("tls", question)); {
	case yes(text):
		c.TLS = topology.TLSRequired
	case strings.HasPrefix(text, "n"):
		c.TLS = topology.TLSOff
	case text != "": // such as optional; Create refuses what is none of the ways
		c.TLS = topology.TLS(text)
	}
	c.Monitoring = yes(answer("monitoring", "Prometheus and Alertmanager? [y/N]")) || c.Monitoring
	return err
}
