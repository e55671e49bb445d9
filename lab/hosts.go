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

// defaultLab is the lab's name unless another is given.
const defaultLab = "lab"

// newHosts returns the commands of simulated hosts. The faults of `warren verify` run find, off, on, unplug
// and restart-engine.
func newHosts() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "hosts",
		Short: "Make several hosts out of this machine; needs root",
		Long: "Make several hosts out of this machine: Docker engines in network namespaces, linked by a\n" +
			"bridge, each with an address, a storage and an SSH server of its own. Needs root.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		newHostsUp(),
		&cobra.Command{
			Use: "down [LAB]", Short: "Remove everything of a lab, also of a half-made one",
			Args: cobra.MaximumNArgs(1), RunE: removeLab,
		},
		&cobra.Command{Use: "list", Short: "List the labs on this machine", Args: cobra.NoArgs, RunE: listLabs},
		&cobra.Command{
			Use: "load LAB IMAGE...", Short: "Copy images of this machine's engine to the hosts",
			Args: cobra.MinimumNArgs(2), RunE: loadImages,
		},
		&cobra.Command{
			Use: "find ADDRESS", Short: "Print lab, name and own address of the host that has an address",
			Args: cobra.ExactArgs(1), RunE: findHost,
		},
		onHost("off", "Take a host's power away", (*hosts.Lab).PowerOff),
		onHost("unplug", "Pull a host's network cable",
			func(_ *hosts.Lab, ctx context.Context, h hosts.Host) error { return h.Unplug(ctx) }),
		onHost("on", "Give a host its power and its cable back", (*hosts.Lab).PowerOn),
		onHost("restart-engine", "Restart a host's Docker engine", (*hosts.Lab).RestartEngine),
	)
	return cmd
}

func newHostsUp() *cobra.Command {
	var name, prefix string
	var newest bool
	cmd := &cobra.Command{
		Use:     "up N",
		Short:   "Make N hosts, and print the file of a stack on them",
		Example: "  warren-lab hosts up 3 > Pulumi.lab.yaml",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			count, err := strconv.Atoi(args[0])
			if err != nil {
				return fmt.Errorf("%q is no number of hosts", args[0])
			}
			var network netip.Prefix
			if err := network.UnmarshalText([]byte(prefix)); err != nil {
				return fmt.Errorf("--prefix: %w", err)
			}
			var engines []hosts.Docker
			if newest {
				for i := range count {
					engines = append(engines, hosts.Docker{Newest: true, ContainerdStore: i%2 == 0})
				}
			}
			l, err := hosts.Up(cmd.Context(), name, network, count, engines...)
			if err != nil {
				return err
			}
			if l.Key == "" {
				cmd.PrintErrln("The hosts have no SSH servers: install openssh-server before, to try ssh:// engines.")
			}
			_, err = fmt.Fprint(cmd.OutOrStdout(), l.Config())
			return err
		},
	}
	cmd.Flags().StringVar(&name, "name", defaultLab, "the name of the lab")
	cmd.Flags().StringVar(&prefix, "prefix", "", "the `NETWORK` of the hosts, such as 10.77.0.0/24")
	cmd.Flags().BoolVar(&newest, "newest-docker", false,
		"run the newest Docker that Debian has, with the containerd image store on every other host")
	return cmd
}

func removeLab(cmd *cobra.Command, args []string) error {
	name := append(args, defaultLab)[0]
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
	if err == nil {
		_, err = fmt.Fprintln(cmd.OutOrStdout(), l.Name, h.Name, h.Address)
	}
	return err
}

// onHost returns a command that does something to one host.
func onHost(name, short string, do func(*hosts.Lab, context.Context, hosts.Host) error) *cobra.Command {
	return &cobra.Command{
		Use: name + " LAB HOST", Short: short, Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			l, err := hosts.Open(args[0])
			if err != nil {
				return err
			}
			h, err := l.Host(args[1])
			if err != nil {
				return err
			}
			return do(l, cmd.Context(), h)
		},
	}
}
