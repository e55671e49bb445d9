package component

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/certificate"
)

// operatorCertificateSettings returns the settings for an operator-supplied certificate for 127.0.0.1,
// issued at the given time.
func operatorCertificateSettings(t *testing.T, issuedAt time.Time) map[string]string {
	t.Helper()
	pair, err := certificate.NewAuthority("own", issuedAt)
	require.NoError(t, err)
	authority, err := certificate.ReadAuthority(pair)
	require.NoError(t, err)
	own, err := authority.Issue(certificate.Subject{Name: "mq", AltNames: []string{"127.0.0.1"}}, "", issuedAt)
	require.NoError(t, err)
	return map[string]string{
		"tls": "required", certificate.CertificateSetting: own.Chain, certificate.PrivateKeySetting: own.Key,
		certificate.AuthoritySetting: authority.Certificate,
	}
}

func TestAStackWithTLS(t *testing.T) {
	for name, config := range map[string]map[string]string{
		"generated CA":               {"tls": "required"},
		"the operator's certificate": operatorCertificateSettings(t, time.Now()),
	} {
		t.Run(name, func(t *testing.T) {
			r, err := deploy(t, &enginetest.Fake{}, config, certificate.PrivateKeySetting)
			require.NoError(t, err)
			containers := r.OfType(pulumitest.Container)
			assert.Len(t, r.OfType(pulumitest.Volume), 7,
				"expected two volumes for each node and one for the load balancer")
			for _, container := range []string{"rabbit1-join", "haproxy-config"} {
				assert.Contains(t, containers, container)
			}
		})
	}
}

func TestInvalidCertificateSettings(t *testing.T) {
	validSettings := operatorCertificateSettings(t, time.Now())
	// changes overrides some of the valid settings. encrypted lists the settings that are stored as Pulumi
	// secrets, and want lists texts that the error must contain.
	for name, test := range map[string]struct {
		changes   map[string]string
		encrypted []string
		want      []string
	}{
		"plain text": {nil, nil, []string{"warren:tlsKey is stored in plain text"}},
		"TLS is off": {map[string]string{"tls": "off"}, []string{certificate.PrivateKeySetting},
			[]string{"warren:tls is off"}},
		"all at once": {
			map[string]string{certificate.AuthoritySetting: "", "tlsNames": `["mq.example.com"]`,
				"nodes": "none"}, nil,
			[]string{"tlsKey is stored in plain text", "tlsCaCertificate is missing", "warren:nodes"},
		},
		"private key in the CA setting": {
			map[string]string{certificate.AuthoritySetting: validSettings[certificate.AuthoritySetting] +
				validSettings[certificate.PrivateKeySetting]}, []string{certificate.PrivateKeySetting},
			[]string{"tlsCaCertificate contains a private key, but Warren treats this setting as public"},
		},
		"too long for HAProxy": {
			map[string]string{certificate.CertificateSetting: strings.Repeat(
				validSettings[certificate.CertificateSetting], 40)}, []string{certificate.PrivateKeySetting},
			[]string{"tlsCertificate is too large"},
		},
		"missing name": {
			map[string]string{"tlsNames": `["mq.example.com"]`}, []string{certificate.PrivateKeySetting},
			[]string{"tlsCertificate is not valid for mq.example.com"},
		},
		"missing node names with several hosts": {
			map[string]string{"tlsNames": `["127.0.0.1"]`, "hosts": `[
				{"name": "h1", "address": "192.0.2.1", "engine": "ssh://root@192.0.2.1"},
				{"name": "h2", "address": "192.0.2.2", "engine": "ssh://root@192.0.2.2"},
				{"name": "h3", "address": "192.0.2.3", "engine": "ssh://root@192.0.2.3"}]`},
			[]string{certificate.PrivateKeySetting},
			[]string{"tlsCertificate is not valid for rabbit1, rabbit2, rabbit3, which clients use to reach the " +
				"stack"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			values := maps.Clone(validSettings)
			maps.Copy(values, test.changes)
			_, err := parseStackArgs(values, test.encrypted...).resolve(time.Now())
			for _, text := range test.want {
				assert.ErrorContains(t, err, text)
			}
			// The error must not quote any PEM content.
			assert.NotContains(t, err.Error(), "BEGIN")
		})
	}
}

func TestAnExpiredClientCAIsRefused(t *testing.T) {
	for name, issuedAt := range map[string]time.Time{
		"valid": time.Now(), "expired": time.Now().Add(-2 * certificate.AuthorityLifetime),
	} {
		pair, err := certificate.NewAuthority("clients", issuedAt)
		require.NoError(t, err)
		_, err = parseStackArgs(map[string]string{
			"tls": "required", "tlsClientCaCertificate": pair.Chain,
		}).resolve(time.Now())
		if name == "valid" {
			assert.NoError(t, err)
		} else {
			assert.ErrorContains(t, err,
				`tlsClientCaCertificate contains the certificate of "Warren CA of stack clients", which expired on`)
		}
	}
}

// Nodes always authenticate each other with the CA that the stack generates, even if clients see a
// certificate that the operator has supplied.
func TestInterNodeTLS(t *testing.T) {
	own := operatorCertificateSettings(t, time.Now())
	for name, config := range map[string]map[string]string{
		"generated CA": {"tls": "required"}, "the operator's certificate": own,
	} {
		t.Run(name, func(t *testing.T) {
			values := maps.Clone(config)
			values["tlsInterNode"] = "true"
			r, err := deploy(t, &enginetest.Fake{}, values, certificate.PrivateKeySetting)
			require.NoError(t, err)
			containers := r.OfType(pulumitest.Container)
			for container, files := range map[string]map[string]string{
				"rabbit1":   {topology.InterNodeOptionsPath: "0444"},
				"reconcile": {topology.UploadedInterNodePath: "0400", topology.InterNodeOptionsPath: "0444"},
				"rabbit1-join": {topology.UploadedInterNodePath: "0400", topology.InterNodeOptionsPath: "0444",
					topology.UploadedInterNodeAuthorityPath: "0444"},
			} {
				uploaded := containers[container].Permissions()
				for file, mode := range files {
					assert.Equal(t, mode, uploaded[file], "%s in %s", file, container)
				}
				assert.Contains(t, fmt.Sprint(pulumitest.Plain(containers[container].Inputs["envs"])),
					"RABBITMQ_CTL_ERL_ARGS=-proto_dist inet_tls", container)
			}
			assert.Equal(t, topology.DistributionTLS, containers["rabbit1"].Labels()[topology.LabelDistribution])
			certificate, authority := uploadedInterNodeFiles(t, containers["rabbit2-join"])
			assert.NotEqual(t, own["tlsCaCertificate"], authority)
			// The file contains both the certificate and its key.
			pair, err := tls.X509KeyPair([]byte(certificate), []byte(certificate))
			require.NoError(t, err)
			leaf, err := x509.ParseCertificate(pair.Certificate[0])
			require.NoError(t, err)
			roots := x509.NewCertPool()
			require.True(t, roots.AppendCertsFromPEM([]byte(authority)))
			for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
				_, err = leaf.Verify(x509.VerifyOptions{
					DNSName: "rabbit2", Roots: roots, KeyUsages: []x509.ExtKeyUsage{usage},
				})
				assert.NoError(t, err)
			}
		})
	}
}

// uploadedInterNodeFiles returns the inter-node certificate with its key, and the CA certificate, that are
// uploaded to a join job.
func uploadedInterNodeFiles(t *testing.T, job pulumitest.Resource) (certificate, authority string) {
	t.Helper()
	for _, upload := range pulumitest.Array(job.Inputs["uploads"]) {
		fields := upload.ObjectValue()
		switch fields["file"].StringValue() {
		case topology.UploadedInterNodePath:
			require.True(t, fields["content"].IsSecret())
			certificate, _ = pulumitest.Plain(fields["content"]).(string)
		case topology.UploadedInterNodeAuthorityPath:
			authority, _ = pulumitest.Plain(fields["content"]).(string)
		}
	}
	return certificate, authority
}
