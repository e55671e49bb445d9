package main

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"warren/infra/deploy"
	"warren/internal/project"
	"warren/operate/cluster"
	"warren/operate/renew"
	"warren/topology"
	"warren/topology/certificate"
)

// lineageVariable is set by certbot for a deploy hook. It names the directory with the new certificate.
const lineageVariable = "RENEWED_LINEAGE"

type renewFlags struct {
	certificate, key string
	alertAfter       time.Duration
}

func newRenew(opts *options) *cobra.Command {
	var flags renewFlags
	cmd := &cobra.Command{
		Use:   "renew",
		Short: "Renew the TLS certificates, and change nothing else",
		Long: "Renew the certificates that the stack's own CA has issued, if half of their lifetime has passed. " +
			"Nothing\nrestarts, no connection is closed, and other changes in the project's files are not " +
			"deployed.\n\nIf the stack has a certificate of yours, pass the new one with --certificate. It is " +
			"checked, stored\nencrypted in the stack's file, and installed. As a deploy hook of certbot, the " +
			"command finds it\nthrough " + lineageVariable + ".",
		Example: "  warren renew\n  warren renew --certificate fullchain.pem --key privkey.pem",
		Args:    cobra.NoArgs,
		RunE: opts.withCluster(func(cmd *cobra.Command, c *cluster.Cluster, _ []string) error {
			if !c.Outputs().HasTLS() {
				return fmt.Errorf("stack %s has no TLS, and so no certificates", c.Stack())
			}
			began := time.Now()
			renewal, err := flags.prepare(cmd, opts.stack, c.Outputs())
			if err != nil {
				return fmt.Errorf("no certificate was renewed: %w", err)
			}
			results, renewErr := renewal.Run(cmd.Context(), c)
			out := cmd.OutOrStdout()
			if err := opts.print(out, results, func() error { return printRenewals(out, results) }); err != nil {
				return err
			}
			if renewErr != nil {
				return fmt.Errorf("%w\nFix the cause, and run `warren renew` again", renewErr)
			}
			if !cmd.Flags().Changed("alert-after") {
				return nil
			}
			return c.RecordTask(cmd.Context(), topology.TaskRenew, began, flags.alertAfter)
		}),
	}
	cmd.Flags().StringVar(&flags.certificate, "certificate", "",
		"`FILE` with your new certificate and its intermediates, and maybe its key; - for standard input")
	cmd.Flags().StringVar(&flags.key, "key", "", "`FILE` with the key of --certificate")
	cmd.Flags().DurationVar(&flags.alertAfter, "alert-after", 0,
		"fire an alert if this command has not succeeded again with this flag after this time")
	return cmd
}

// prepare gathers the stack's CA and the operator's certificate, and stores that certificate if it is new.
func (f renewFlags) prepare(
	cmd *cobra.Command, stack string, outputs topology.Outputs,
) (renew.Renewal, error) {
	ctx := cmd.Context()
	given, err := f.read(cmd.InOrStdin())
	if err != nil {
		return renew.Renewal{}, err
	}
	s, err := deploy.Open(ctx, ".", stack, deploy.Options{Stderr: cmd.ErrOrStderr()})
	if err != nil {
		return renew.Renewal{}, err
	}
	authority, err := s.Authority(ctx)
	if err != nil {
		return renew.Renewal{}, err
	}
	if authority != nil {
		authority.Lifetime = cmp.Or(outputs.TLSLifetime.Value(), certificate.Lifetime)
	}
	renewal := renew.Renewal{Authority: authority}
	hasOwn := authority == nil || authority.Certificate != outputs.CACertificate
	check := func(pair certificate.Pair) error {
		own := certificate.Own{Certificate: pair.Chain, Key: pair.Key, Authority: outputs.CACertificate}
		return own.Check(outputs.TLSNames, time.Now()).Err()
	}
	switch {
	case given != (certificate.Pair{}) && !hasOwn:
		return renewal, errors.New("the stack uses its own CA. To move to a certificate of yours, set " +
			"warren:tlsCertificate, warren:tlsKey and warren:tlsCaCertificate, and run `warren up`")
	case given != (certificate.Pair{}):
		if err := check(given); err != nil {
			return renewal, err
		}
		if err := s.SetOwnCertificate(ctx, given); err != nil {
			return renewal, err
		}
		cmd.PrintErrf("Stored the certificate in %s. Commit that file, or a deployment from another checkout "+
			"installs the old one again.\n", project.StackFile(stack))
		renewal.Own, renewal.Force = given, true
	case hasOwn: // An earlier run may have stored a certificate without reaching every host.
		stored, err := s.OwnCertificate(ctx)
		if err != nil {
			return renewal, err
		}
		if _, err := tls.X509KeyPair([]byte(stored.Chain), []byte(stored.Key)); err != nil && stored.Key != "" {
			return renewal, fmt.Errorf("the certificate and the key in %s do not belong together, as after an "+
				"interrupted renewal: pass them again with --certificate and --key", project.StackFile(stack))
		}
		if err := check(stored); err != nil {
			cmd.PrintErrf("The certificate in %s does not fit the deployed stack, and is not installed: %v\n",
				project.StackFile(stack), err)
			break
		}
		renewal.Own = stored
	}
	return renewal, nil
}

// read returns the certificate and the key that the flags or certbot name. They are empty if there are none.
func (f renewFlags) read(stdin io.Reader) (certificate.Pair, error) {
	if lineage := os.Getenv(lineageVariable); lineage != "" && f.certificate == "" && f.key == "" {
		f.certificate, f.key = filepath.Join(lineage, "fullchain.pem"), filepath.Join(lineage, "privkey.pem")
	}
	var text []byte
	for _, name := range []string{f.certificate, f.key} {
		var content []byte
		var err error
		switch name {
		case "":
			continue
		case "-":
			content, err = io.ReadAll(stdin)
		default:
			content, err = os.ReadFile(name)
		}
		if err != nil {
			return certificate.Pair{}, err
		}
		text = append(append(text, content...), '\n')
	}
	pair := certificate.SplitPEM(string(text))
	if len(text) > 0 && (pair.Chain == "" || pair.Key == "") {
		return certificate.Pair{}, errors.New("--certificate and --key need a certificate and its key in PEM")
	}
	return pair, nil
}

func printRenewals(out io.Writer, results []renew.Result) error {
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "CERTIFICATE\tRESULT\tEXPIRES")
	for _, r := range results {
		outcome, expires := "not due", "unknown"
		if r.Error != "" {
			outcome = "failed"
		} else if r.Renewed {
			outcome = "renewed"
		}
		if !r.Expires.IsZero() {
			expires = r.Expires.Format(timeLayout)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\n", r.Name, outcome, expires)
	}
	return table.Flush()
}
