package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"warren/internal/terminal"
	"warren/operate/cluster"
	"warren/operate/logs"
)

func newLogs(opts *options) *cobra.Command {
	var node string
	var since time.Duration
	cmd := &cobra.Command{
		Use:   "logs",
		Short: "Show the logs of all containers, merged by time",
		Long: `Show the logs of the nodes, jobs, load balancers and monitoring containers as one list, ordered by time.

By default, Docker keeps the last 30 MB of each container's log. When a container is replaced, its log
is lost.`,
		Example: `  # Show the last ten minutes
  warren logs

  # Show the last two hours of one node
  warren logs --node rabbit2 --since 2h`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkPositive("since", since); err != nil {
				return err
			}
			c, err := opts.openWith(cmd.Context(), cluster.PublicOutputs)
			if err != nil {
				return err
			}
			defer c.Close()
			containers, err := logs.Containers(c.Outputs(), node)
			if err != nil {
				return err
			}

			out := bufio.NewWriter(cmd.OutOrStdout())
			// The names of the stack's containers start with the name of its network, which is left out.
			printLine := logPrinter(out, c.Outputs().Network+"-", containers)
			if opts.json {
				encoder := json.NewEncoder(out)
				encoder.SetEscapeHTML(false)
				printLine = func(line logs.Line) error { return encoder.Encode(line) }
			}
			reportError := func(container string, err error) {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s: %v\n", container, err)
			}
			err = logs.Read(cmd.Context(), c, containers, time.Now().Add(-since), printLine, reportError)
			flushErr := out.Flush() // Print the lines that were read, even after an error.
			return errors.Join(err, flushErr)
		},
	}
	cmd.Flags().DurationVar(&since, "since", 10*time.Minute, "show lines that are newer than this")
	cmd.Flags().StringVar(&node, "node", "", "show only the node with this `NAME` and its join job")
	return cmd
}

// logPrinter returns a function that prints a log line as text: the time of day, the container name without
// the common prefix, and the message.
func logPrinter(out *bufio.Writer, prefix string, containers []string) func(logs.Line) error {
	width := 0
	for _, name := range containers {
		width = max(width, len(strings.TrimPrefix(name, prefix)))
	}
	return func(line logs.Line) error {
		name := strings.TrimPrefix(line.Container, prefix)
		_, err := fmt.Fprintf(out, "%s  %-*s  %s\n",
			line.Time.Local().Format("15:04:05.000"), width, name, terminal.Escape(line.Text))
		return err
	}
}
