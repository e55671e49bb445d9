package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"warren/infra/pulumistate"
	"warren/internal/project"
	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

// Authority returns the CA that Warren generated for the stack, which is stored in the Pulumi state. It
// returns nil if there is no such CA, and fails while the stack is being deployed.
func (s *Stack) Authority(ctx context.Context) (*certificate.Authority, error) {
	if err := s.RemoveStaleLocks(ctx); err != nil {
		return nil, err
	}
	text, err := s.ExportWithSecrets(ctx)
	if err != nil {
		return nil, err
	}
	st, err := pulumistate.Parse(text)
	if err != nil {
		return nil, err
	}
	// The CA is stored in a stash, which is a Pulumi resource that only holds a value in the state.
	for _, stash := range st.OfType(pulumistate.StashType) {
		// A CA that has been replaced stays in the state until a deployment succeeds.
		if !strings.HasSuffix(stash.Text("urn"), "::"+topology.AuthorityResource) || stash["delete"] == true {
			continue
		}
		var stored struct{ Certificate, Key string }
		plaintext := stash.Object("outputs").Object("output").Text("plaintext")
		// The parse error is not included in the message, because it may quote the private key.
		if err := json.Unmarshal([]byte(plaintext), &stored); err != nil {
			return nil, fmt.Errorf("the CA in the state of stack %s cannot be read", s.name)
		}
		return certificate.ReadAuthority(certificate.Pair{Chain: stored.Certificate, Key: stored.Key})
	}
	return nil, nil
}

// OperatorCertificate returns the certificate and key that the operator supplied in the stack file
// (Pulumi.<stack>.yaml), as opposed to those that the stack's CA issues. They are empty if the file
// contains none.
func (s *Stack) OperatorCertificate(ctx context.Context) (certificate.Pair, error) {
	file, err := os.ReadFile(filepath.Join(s.root, project.StackFile(s.name)))
	if err != nil {
		return certificate.Pair{}, err
	}
	secrets, err := s.DecryptSecrets(ctx, file)
	if err != nil {
		return certificate.Pair{}, err
	}
	// value returns a setting. It prefers an encrypted value, whose key may be in Warren's namespace, in the
	// project's namespace or in neither.
	value := func(name string) string {
		return cmp.Or(secrets[stackconfig.Namespace+name], secrets[s.settings.Project+":"+name], secrets[name],
			s.settings.Get(name))
	}
	return certificate.Pair{Chain: value(certificate.CertificateSetting),
		Key: value(certificate.PrivateKeySetting)}, nil
}

// SetOperatorCertificate stores the operator's certificate and key in the stack file, encrypted, so that the
// next deployment keeps them.
func (s *Stack) SetOperatorCertificate(ctx context.Context, pair certificate.Pair) error {
	if err := s.SetSecret(ctx, stackconfig.Namespace+certificate.PrivateKeySetting, pair.Key); err != nil {
		return err
	}
	return s.SetSecret(ctx, stackconfig.Namespace+certificate.CertificateSetting, pair.Chain)
}
