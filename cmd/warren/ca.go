package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
)

func newCA(opts *options) *cobra.Command {
	return &cobra.Command{
		Use:   "ca",
		Short: "Print the CA certificate that clients must trust",
		Long: `Print the certificate of the stack's certificate authority (CA) in PEM format.

Clients that connect over TLS must trust this certificate. It is not a secret.`,
		Example: `  # Save the CA certificate for your applications
  warren ca --stack staging >ca.pem`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			outputs, err := opts.readOutputs(cmd.Context())
			if err != nil {
				return err
			}
			if outputs.CACertificate == "" {
				return errors.New("TLS is not enabled for this stack: set warren:tls to optional or required, and run " +
					"`warren up`")
			}
			out := cmd.OutOrStdout()
			if opts.json {
				return printJSON(out, map[string]string{"caCertificate": outputs.CACertificate})
			}
			_, err = fmt.Fprint(out, outputs.CACertificate)
			return err
		},
	}
}
