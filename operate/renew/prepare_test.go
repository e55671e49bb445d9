package renew

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/certificate"
)

type fakeStore struct {
	authority *certificate.Authority
	pair      certificate.Pair
}

func (s *fakeStore) Authority(context.Context) (*certificate.Authority, error) {
	return s.authority, nil
}

func (s *fakeStore) OperatorCertificate(context.Context) (certificate.Pair, error) {
	return s.pair, nil
}

func (s *fakeStore) SetOperatorCertificate(_ context.Context, pair certificate.Pair) error {
	s.pair = pair
	return nil
}

func TestOnlyAValidCertificateIsStoredAndInstalled(t *testing.T) {
	root, err := certificate.NewAuthority("company", time.Now())
	require.NoError(t, err)
	ca, err := certificate.ReadAuthority(root)
	require.NoError(t, err)
	issue := func(name string) certificate.Pair {
		pair, err := ca.Issue(certificate.Subject{Name: name, AltNames: []string{name}}, "", time.Now())
		require.NoError(t, err)
		return pair
	}
	valid, wrongName := issue("mq.example.com"), issue("other.example.com")
	outputs := topology.Outputs{
		ManagementURL: "https://mq.example.com", TLSNames: []string{"mq.example.com"},
		CACertificate: ca.Certificate,
	}
	for name, test := range map[string]struct {
		store             fakeStore
		given, wantStored certificate.Pair
		want              Renewal
		wantErr           string
	}{
		"a new certificate":      {given: valid, wantStored: valid, want: Renewal{own: valid, force: true}},
		"an invalid new one":     {given: wrongName, wantErr: "mq.example.com"},
		"a stored certificate":   {store: fakeStore{pair: valid}, wantStored: valid, want: Renewal{own: valid}},
		"an invalid stored one":  {store: fakeStore{pair: wrongName}, wantStored: wrongName},
		"the stack's CA":         {store: fakeStore{authority: ca}, want: Renewal{authority: ca}},
		"leaving the stack's CA": {store: fakeStore{authority: ca}, given: valid, wantErr: "uses its own CA"},
	} {
		got, err := Prepare(t.Context(), outputs, &test.store, test.given, nil)
		if test.wantErr == "" {
			require.NoError(t, err, name)
		} else {
			require.ErrorContains(t, err, test.wantErr, name)
		}
		assert.Equal(t, test.want, got, name)
		assert.Equal(t, test.wantStored, test.store.pair, name)
	}
}
