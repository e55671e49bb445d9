package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"strconv"

	"github.com/spf13/cobra"

	"warren/lab/hosts"
)

// defaultLab is the name of the lab (a set of simulated hosts) if the user does not specify one.
const defaultLab = "lab"

// newHosts returns the command that manages simulated hosts. The host faults of `warren verify` call its
// subcommands find, off, on, unplug and restart-engine.
func newHosts() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "hosts",
		Short: "Simulate several hosts on this machine (requires Linux and root)",
		Long: "Simulate several hosts on this machine. A set of simulated hosts is called a lab.\n\n" +
			"Each host is a Docker engine in a network namespace, with its own address, storage and SSH\n" +
			"server. A bridge connects the hosts. These commands require Linux and root.",
		Example: "  warren-lab hosts up 3 > Pulumi.lab.yaml\n" +
			"  warren-lab hosts off lab h2\n" +
			"  warren-lab hosts down",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		newHostsUp(),
		&cobra.Command{
			Use:     "down [LAB]",
			Short:   "Remove a lab and all its data, even if it was only partly created",
			Example: "  warren-lab hosts down lab",
			Args:    cobra.MaximumNArgs(1),
			RunE:    removeLab,
		},
		&cobra.Command{
			Use:     "list",
			Short:   "List the labs on this machine and their hosts",
			Example: "  warren-lab hosts list",
			Args:    cobra.NoArgs,
			RunE:    listLabs,
		},
		&cobra.Command{
			Use:     "load LAB IMAGE...",
			Short:   "Copy images from this machine's Docker engine to every host of a lab",
			Example: "  warren-lab hosts load lab warren/rabbitmq:4.4",
			Args:    cobra.MinimumNArgs(2),
			RunE:    loadImages,
		},
		&cobra.Command{
			Use:   "find ADDRESS",
			Short: "Find the host that has an IP address",
			Long: "Find the host that has an IP address, either as its primary address or as a virtual address.\n" +
				"Print the name of the lab, the name of the host and the host's primary address.",
			Example: "  warren-lab hosts find 10.77.0.12",
			Args:    cobra.ExactArgs(1),
			RunE:    findHost,
		},
		newHostCommand("off", "Simulate a power failure of a host", (*hosts.Lab).PowerOff),
		newHostCommand("unplug", "Disconnect a host from the network, leaving its processes running",
			func(_ *hosts.Lab, ctx context.Context, h hosts.Host) error { return h.Unplug(ctx) }),
		newHostCommand("on", "Power a host on and reconnect it to the network", (*hosts.Lab).PowerOn),
		newHostCommand("restart-engine", "Restart a host's Docker engine", (*hosts.Lab).RestartEngine),
	)
	return cmd
}

func newHostsUp() *cobra.Command {
	var name, prefix string
	var newestDocker bool
	cmd := &cobra.Command{
		Use:     "up N",
		Short:   "Create a lab of N hosts and print a stack file that uses them",
		Example: "  warren-lab hosts up 3 > Pulumi.lab.yaml",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			count, err := strconv.Atoi(args[0])
			if err != nil {
				return fmt.Errorf("%q is not a valid number of hosts", args[0])
			}
			var network netip.Prefix
			if err := network.UnmarshalText([]byte(prefix)); err != nil {
				return fmt.Errorf("--prefix: %w", err)
			}
			var engines []hosts.Docker
			if newestDocker {
				for i := range count {
					engines = append(engines, hosts.Docker{Newest: true, ContainerdStore: i%2 == 0})
				}
			}
			l, err := hosts.Up(cmd.Context(), name, network, count, engines...)
			if err != nil {
				return err
			}
			// Key is the lab's SSH key.
			if l.Key == "" {
				cmd.PrintErrln("The hosts have no SSH servers. To use ssh:// engines, install openssh-server before " +
					"you create the lab.")
			}
			_, err = fmt.Fprint(cmd.OutOrStdout(), l.Config())
			return err
		},
	}
	cmd.Flags().StringVar(&name, "name", defaultLab, "the name of the lab")
	cmd.Flags().StringVar(&prefix, "prefix", "", "the `NETWORK` of the hosts, such as 10.77.0.0/24")
	cmd.Flags().BoolVar(&newestDocker, "newest-docker", false,
		"run the newest Docker version in Debian, with the containerd image store on every second host")
	return cmd
}

func removeLab(cmd *cobra.Command, args []string) error {
	name := defaultLab
	if len(args) > 0 {
		name = args[0]
	}
	l, err := hosts.Open(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		fmt.Fprintf(cmd.OutOrStdout(), "There is no lab %s.\n", name)
		return nil
	case err != nil:
		return err
	}
	return l.Down(cmd.Context())
}

func listLabs(cmd *cobra.Command, _ []string) error {
	labs, err := hosts.List()
	for _, l := range labs {
		fmt.Fprintf(cmd.OutOrStdout(), "%s (%s)\n", l.Name, l.Network)
		for _, h := range l.Hosts {
			fmt.Fprintf(cmd.OutOrStdout(), "  %s  %s  %s  %s\n", h.Name, h.Address, h.Engine, h.SSH)
		}
	}
	return err
}

func loadImages(cmd *cobra.Command, args []string) error {
	l, err := hosts.Open(args[0])
	if err != nil {
		return err
	}
	return l.Load(cmd.Context(), args[1:]...)
}

func findHost(cmd *cobra.Command, args []string) error {
	address, err := netip.ParseAddr(args[0])
	if err != nil {
		return err
	}
	l, h, err := hosts.Find(cmd.Context(), address)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), l.Name, h.Name, h.Address)
	return err
}

// newHostCommand returns a command that applies action to the host named in its arguments.
func newHostCommand(
	name, short string, action func(*hosts.Lab, context.Context, hosts.Host) error,
) *cobra.Command {
	return &cobra.Command{
		Use:     name + " LAB HOST",
		Short:   short,
		Example: "  warren-lab hosts " + name + " lab h2",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			l, err := hosts.Open(args[0])
			if err != nil {
				return err
			}
			h, err := l.Host(args[1])
			if err != nil {
				return err
			}
			return action(l, cmd.Context(), h)
		},
	}
}
