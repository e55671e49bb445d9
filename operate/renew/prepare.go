package renew

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"warren/internal/progress"
	"warren/internal/project"
	"warren/topology"
	"warren/topology/certificate"
)

// Store is where a stack keeps its CA and the operator's certificate. Package infra/deploy implements it.
type Store interface {
	// Authority returns the CA that Warren generated for the stack, or nil if there is none.
	Authority(context.Context) (*certificate.Authority, error)
	// OperatorCertificate returns the certificate that the operator supplied. It may be empty.
	OperatorCertificate(context.Context) (certificate.Pair, error)
	// SetOperatorCertificate replaces that certificate.
	SetOperatorCertificate(context.Context, certificate.Pair) error
}

// Prepare decides which certificates a renewal installs. newPair is a new certificate from the operator, and
// may be empty. Prepare validates it and stores it, so that the next deployment keeps it.
func Prepare(
	ctx context.Context, outputs topology.Outputs, store Store, newPair certificate.Pair,
	progress progress.Func,
) (Renewal, error) {
	if !outputs.HasTLS() {
		return Renewal{}, fmt.Errorf("stack %s does not use TLS", outputs.Stack)
	}
	authority, err := store.Authority(ctx)
	if err != nil {
		return Renewal{}, err
	}
	if authority != nil {
		authority.Lifetime = cmp.Or(outputs.TLSLifetime.Value(), certificate.Lifetime)
	}
	usesStackCA := authority != nil && authority.Certificate == outputs.CACertificate
	hasNewPair := newPair != certificate.Pair{}
	stackFile := project.StackFile(outputs.Stack)
	switch {
	case usesStackCA && hasNewPair:
		return Renewal{}, errors.New("the stack uses its own CA. To move to your own certificate, set " +
			"warren:tlsCertificate, warren:tlsKey and warren:tlsCaCertificate, and run `warren up`")
	case usesStackCA:
		return Renewal{authority: authority}, nil
	case hasNewPair:
		if err := validate(newPair, outputs); err != nil {
			return Renewal{}, err
		}
		if err := store.SetOperatorCertificate(ctx, newPair); err != nil {
			return Renewal{}, err
		}
		progress.Printf("Stored the certificate in %s. Commit that file, or a deployment from another checkout "+
			"will reinstall the old certificate.", stackFile)
		return Renewal{authority: authority, own: newPair, force: true}, nil
	}

	// Install the stored certificate again, because an earlier run may not have reached every host.
	stored, err := store.OperatorCertificate(ctx)
	if err != nil {
		return Renewal{}, err
	}
	if _, err := tls.X509KeyPair([]byte(stored.Chain), []byte(stored.Key)); err != nil && stored.Key != "" {
		return Renewal{}, fmt.Errorf("the certificate and the key in %s do not match, which can happen after an "+
			"interrupted renewal: pass them again with --certificate and --key", stackFile)
	}
	if err := validate(stored, outputs); err != nil {
		progress.PrintLines(fmt.Sprintf("The certificate in %s is not valid for the deployed stack, so it was "+
			"not installed: %v", stackFile, err))
		stored = certificate.Pair{}
	}
	return Renewal{authority: authority, own: stored}, nil
}

// validate returns an error unless the clients of the deployed stack would accept a certificate.
func validate(pair certificate.Pair, outputs topology.Outputs) error {
	own := certificate.Custom{Certificate: pair.Chain, Key: pair.Key, Authority: outputs.CACertificate}
	return own.Check(outputs.TLSNames, time.Now()).Err()
}
