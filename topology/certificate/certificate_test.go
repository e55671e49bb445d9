package certificate

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

var (
	// now is a fixed time at which the tests create their CAs.
	now     = time.Date(2026, 11, 26, 10, 0, 0, 0, time.UTC)
	rabbit1 = Subject{Name: "rabbit1", AltNames: []string{"rabbit1", "haproxy", "localhost", "127.0.0.1", "::1"}}
)

// renewalPeriod is how long the CA keeps issuing the same certificate for a subject before it issues a new
// one. It is 45 % of a certificate's lifetime.
const renewalPeriod = Lifetime / 20 * 9

func newAuthority(t *testing.T) *Authority {
	t.Helper()
	pair, err := NewAuthority("dev", now)
	require.NoError(t, err)
	a, err := ReadAuthority(pair)
	require.NoError(t, err)
	return a
}

// issue issues a certificate at the given time, and returns it both as a PEM pair and in parsed form.
// renewal is an arbitrary string. Changing it forces a new certificate and key.
func issue(t *testing.T, a *Authority, s Subject, renewal string, at time.Time) (Pair, *x509.Certificate) {
	t.Helper()
	pair, err := a.Issue(s, renewal, at)
	require.NoError(t, err)
	certificates, err := Parse(pair.Chain)
	require.NoError(t, err)
	require.Len(t, certificates, 1)
	return pair, certificates[0]
}

func TestCertificatesAreTheSameUntilTheyAreRenewed(t *testing.T) {
	a := newAuthority(t)
	first, _ := issue(t, a, rabbit1, "", now)
	// The first renewal period begins an hour before now, to allow for clock skew. Subtracting two hours
	// therefore gives a time shortly before the end of that period.
	second, _ := issue(t, a, rabbit1, "", now.Add(renewalPeriod-2*time.Hour))
	assert.Equal(t, first, second)
	for name, issueOther := range map[string]func() (Pair, *x509.Certificate){
		"next renewal period": func() (Pair,
			*x509.Certificate) {
			return issue(t, a, rabbit1, "", now.Add(renewalPeriod))
		},
		"different renewal string": func() (Pair, *x509.Certificate) { return issue(t, a, rabbit1, "2", now) },
		"different node": func() (Pair, *x509.Certificate) {
			return issue(t, a, Subject{Name: "rabbit2", AltNames: rabbit1.AltNames}, "", now)
		},
		"different CA": func() (Pair, *x509.Certificate) {
			return issue(t, newAuthority(t), rabbit1, "", now)
		},
	} {
		pair, _ := issueOther()
		assert.NotEqual(t, first.Chain, pair.Chain, name)
		assert.NotEqual(t, first.Key, pair.Key, name)
	}
	// Changing only the host names of a subject changes its certificate, but not its key.
	renamed, _ := issue(t, a, Subject{Name: "rabbit1", AltNames: []string{"rabbit.example.com"}}, "", now)
	assert.NotEqual(t, first.Chain, renamed.Chain, "different names")
	assert.Equal(t, first.Key, renamed.Key)
}

func TestCertificatesAreAccepted(t *testing.T) {
	a := newAuthority(t)
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(a.Certificate)))
	_, leaf := issue(t, a, rabbit1, "", now)
	for _, name := range rabbit1.AltNames {
		_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name, CurrentTime: now})
		assert.NoError(t, err, name)
	}
	_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "rabbit2", CurrentTime: now})
	assert.Error(t, err)
	assert.Equal(t, Lifetime, leaf.NotAfter.Sub(leaf.NotBefore))

	otherRoots := x509.NewCertPool()
	require.True(t, otherRoots.AppendCertsFromPEM([]byte(newAuthority(t).Certificate)))
	_, err = leaf.Verify(x509.VerifyOptions{Roots: otherRoots, CurrentTime: now})
	assert.Error(t, err)
}

// A newly issued certificate is always valid for more than half a year, unless the CA expires earlier.
func TestHowLongCertificatesLast(t *testing.T) {
	a := newAuthority(t)
	for _, caAge := range []time.Duration{0, renewalPeriod - time.Second, renewalPeriod, 5*renewalPeriod +
		time.Hour} {
		_, leaf := issue(t, a, rabbit1, "", now.Add(caAge))
		// The shortest remaining validity is 55 % of the lifetime of 397 days, or about 218 days. Requiring 216
		// days leaves a margin.
		assert.Greater(t, leaf.NotAfter.Sub(now.Add(caAge)), 216*24*time.Hour, caAge)
		assert.False(t, leaf.NotBefore.After(now.Add(caAge)), caAge)
	}
	// A certificate that is issued shortly before the CA expires must not outlive the CA.
	_, last := issue(t, a, rabbit1, "", now.Add(AuthorityLifetime-time.Hour))
	assert.Equal(t, now.Add(AuthorityLifetime), last.NotAfter)
	// If the clock is set back to before the CA was created, the certificate is valid from the same time as
	// the CA.
	_, early := issue(t, a, rabbit1, "", now.Add(-24*time.Hour))
	assert.Equal(t, now.Add(-ClockSkew), early.NotBefore)
}

func TestReadAuthorityRejectsInvalidPairs(t *testing.T) {
	pair, err := NewAuthority("dev", now)
	require.NoError(t, err)
	other, err := NewAuthority("dev", now)
	require.NoError(t, err)
	for name, broken := range map[string]Pair{
		"no key":            {Chain: pair.Chain},
		"no certificate":    {Key: pair.Key},
		"key of another CA": {Chain: pair.Chain, Key: other.Key},
	} {
		_, err := ReadAuthority(broken)
		require.Error(t, err, name)
		assert.NotContains(t, err.Error(), "BEGIN", "the error must not quote PEM data")
	}
}

func TestCustomCertificates(t *testing.T) {
	a := newAuthority(t)
	validPair, _ := issue(t, a,
		Subject{Name: "rabbit.example.com", AltNames: []string{"rabbit.example.com", "127.0.0.1"}}, "", now)
	custom := Custom{Certificate: validPair.Chain, Key: validPair.Key, Authority: a.Certificate}
	names := []string{"rabbit.example.com", "127.0.0.1"}
	assert.Empty(t, custom.Check(names, now))
	assert.True(t, custom.IsSet())
	assert.False(t, Custom{}.IsSet())

	otherCA := newAuthority(t)
	otherKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.MarshalECPrivateKey(otherKey)
	require.NoError(t, err)
	for name, test := range map[string]struct {
		// change breaks a copy of the valid certificate, which is then checked at the time at.
		change func(*Custom)
		at     time.Time
		// want contains substrings of the expected problems.
		want []string
	}{
		"no key": {func(o *Custom) { o.Key = "" }, now, []string{"tlsKey is missing"}},
		"no CA":  {func(o *Custom) { o.Authority = "" }, now, []string{"tlsCaCertificate is missing"}},
		"not PEM": {func(o *Custom) {
			o.Certificate = "MII" // the start of a certificate in base64, without a PEM header
		}, now, []string{"tlsCertificate contains no certificate"}},
		"key of another certificate": {func(o *Custom) {
			o.Key = encodePEM("EC PRIVATE KEY", der)
		}, now, []string{"tlsKey does not match the certificate"}},
		"encrypted key": {func(o *Custom) {
			o.Key = encodePEM("ENCRYPTED PRIVATE KEY", der)
		}, now, []string{"tlsKey is encrypted"}},
		"different CA": {func(o *Custom) {
			o.Authority = otherCA.Certificate
		}, now, []string{"tlsCertificate does not chain"}},
		"CA certificate is not a CA": {func(o *Custom) {
			o.Authority = validPair.Chain
		}, now, []string{"tlsCaCertificate contains the certificate of rabbit.example.com, which is not a CA"}},
		"CA certificate first": {func(o *Custom) {
			o.Certificate = a.Certificate + validPair.Chain
		}, now, []string{"tlsCertificate begins with a CA certificate", "tlsKey does not match"}},
		"expired": {func(*Custom) {}, now.Add(Lifetime + time.Hour),
			[]string{"tlsCertificate expired on 2027-12-28"}},
		"not yet valid": {func(*Custom) {}, now.Add(-48 * time.Hour),
			[]string{"tlsCertificate is not valid before 2026-11-26"}},
		"several problems at once": {func(o *Custom) {
			*o = Custom{Key: "x"}
		}, now, []string{"tlsCertificate is missing", "tlsKey contains no readable private key",
			"tlsCaCertificate is missing"}},
	} {
		changed := custom
		test.change(&changed)
		var messages []string
		for _, problem := range changed.Check(nil, test.at) {
			messages = append(messages, problem.Key+" "+problem.Description)
			assert.NotEmpty(t, problem.Remedy, name)
		}
		text := strings.Join(messages, "\n")
		for _, want := range test.want {
			assert.Contains(t, text, want, name)
		}
		assert.NotContains(t, text, "BEGIN", name)
	}
	missingNames := custom.Check([]string{"rabbit.example.com", "mq.example.com", "192.0.2.1"}, now)
	require.Len(t, missingNames, 1)
	assert.Contains(t, missingNames[0].Description, "is not valid for mq.example.com, 192.0.2.1,")
}

func TestWeakKeysAreRefused(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	require.NoError(t, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(1)},
		&x509.Certificate{}, key.Public(), key)
	require.NoError(t, err)
	problems := Custom{Certificate: encodePEM(typeCertificate, der)}.Check(nil, now)
	assert.True(t, slices.ContainsFunc(problems, func(m topology.Problem) bool {
		return m.Description == "has a 1024-bit key, which HAProxy and clients reject"
	}), "%v", problems)
}

func TestPEMContainsOnlyTheKeyAndCertificates(t *testing.T) {
	pair, err := NewAuthority("dev", now)
	require.NoError(t, err)
	assert.Equal(t, pair.Key+pair.Chain, pair.PEM())
	padded := Pair{Key: encodePEM("EC PARAMETERS", []byte{1}) + "\n\n" + pair.Key + "\n",
		Chain: "subject=x\n\n" + pair.Chain + "\n\n"}
	assert.Equal(t, pair.PEM(), padded.PEM())
}

// The test simulates three certificate lifetimes, and tries to renew the certificate five times per
// lifetime. The current certificate must never get close enough to its expiry to cause a warning.
func TestCertificatesAreRenewedLongBeforeTheWarning(t *testing.T) {
	for _, lifetime := range []time.Duration{2 * time.Minute, 7 * 24 * time.Hour, Lifetime} {
		a := newAuthority(t)
		a.Lifetime = lifetime
		peer := Subject{Name: "rabbit1", AltNames: rabbit1.AltNames, Peer: true}
		_, first := issue(t, a, peer, "", now)
		current, renewals := first, 0
		for at := now; at.Before(now.Add(3 * lifetime)); at = at.Add(lifetime / 5) {
			require.True(t, at.Before(WarningTime([]*x509.Certificate{current})), "%v at %v", lifetime, at)
			pair, renewed, err := a.Renew(current, at)
			require.NoError(t, err)
			if !renewed {
				continue
			}
			renewals++
			deployed, successor := issue(t, a, peer, "", at)
			assert.Equal(t, deployed, pair, "a deployment must issue the same certificate")
			assert.True(t, successor.NotBefore.Before(at),
				"the new certificate must be valid for a client whose clock is behind")
			current = successor
		}
		// A certificate is renewed after about half of its lifetime, which makes about six renewals in three
		// lifetimes.
		assert.InDelta(t, 6, renewals, 1, lifetime)
	}
}

func TestWarningsAreRelativeToTheLifetime(t *testing.T) {
	const day = 24 * time.Hour
	for lifetime, warningPeriod := range map[time.Duration]time.Duration{
		5 * day: day, 90 * day: 18 * day, Lifetime: 30 * day,
	} {
		chain := []*x509.Certificate{{NotBefore: now, NotAfter: now.Add(lifetime)}}
		assert.Equal(t, now.Add(lifetime-warningPeriod), WarningTime(chain), lifetime)
	}
}

// The operator supplies only an intermediate CA certificate as the CA. Go would accept the chain, but
// OpenSSL clients would not.
func TestAChainMustEndAtARoot(t *testing.T) {
	root := newAuthority(t)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "intermediate"},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(Lifetime),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, root.caCert, key.Public(), root.key)
	require.NoError(t, err)
	pair, err := newPair(der, key)
	require.NoError(t, err)
	intermediate, err := ReadAuthority(pair)
	require.NoError(t, err)
	leaf, _ := issue(t, intermediate, rabbit1, "", now)

	custom := Custom{Certificate: leaf.Chain, Key: leaf.Key, Authority: intermediate.Certificate}
	require.ErrorContains(t, custom.Check(rabbit1.AltNames, now).Err(), "no self-signed root certificate")
}
