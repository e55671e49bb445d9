package stackconfig

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/certificate"
)

// authority is the certificate of an authority.
func authority(t *testing.T) string {
	t.Helper()
	pair, err := certificate.NewAuthority("test", time.Now())
	require.NoError(t, err)
	return pair.Chain
}

func TestMistakesAboutTLS(t *testing.T) {
	for name, test := range map[string]struct {
		config topology.Config
		key    string
	}{
		"mode": {topology.Config{TLS: "on"}, "tls"},
		"names": {topology.Config{TLS: topology.TLSRequired, TLSNames: []string{"good.example.com", "no good"}},
			"tlsNames"},
		"renewal": {topology.Config{TLSRenew: "a\nb"}, "tlsRenew"},
		"offset":  {topology.Config{Ports: topology.PortsConfig{TLSOffset: -1}}, "ports.tlsOffset"},
		"same ports": {topology.Config{TLS: topology.TLSOptional, Ports: topology.PortsConfig{TLSOffset: 1}},
			"ports"},
		"client authority without TLS": {topology.Config{TLSClientAuthority: authority(t)},
			"tlsClientCaCertificate"},
		"client authority": {topology.Config{TLS: topology.TLSRequired, TLSClientAuthority: "none"},
			"tlsClientCaCertificate"},
		"nodes only": {topology.Config{TLSInterNode: true}, "tlsInterNode"},
		"own lines": {topology.Config{TLS: topology.TLSRequired, RabbitMQConf: "ssl_options.verify = verify_peer"},
			"rabbitmqConf"},
	} {
		_, err := New("test", test.config)
		var invalid topology.Problems
		require.ErrorAs(t, err, &invalid, name)
		assert.Equal(t, test.key, invalid[0].Key, name)
	}
}

func TestNodesOnSeveralHostsUseTLS(t *testing.T) {
	for name, test := range map[string]struct {
		config topology.Config
		want   bool
	}{
		"off":       {topology.Config{Hosts: sampleHosts("a", "b", "c")}, false},
		"one host":  {topology.Config{TLS: topology.TLSOptional}, false},
		"asked for": {topology.Config{TLS: topology.TLSOptional, TLSInterNode: true}, true},
		"hosts":     {topology.Config{TLS: topology.TLSOptional, Hosts: sampleHosts("a", "b", "c")}, true},
		"TLS only":  {topology.Config{TLS: topology.TLSRequired, Hosts: sampleHosts("a", "b", "c")}, true},
	} {
		cluster, err := New("test", test.config)
		require.NoError(t, err, name)
		assert.Equal(t, test.want, cluster.TLSInterNode, name)
	}
}
