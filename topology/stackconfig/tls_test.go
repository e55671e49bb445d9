package stackconfig

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/certificate"
)

// newCACertificate returns a new CA certificate in PEM format.
func newCACertificate(t *testing.T) string {
	t.Helper()
	pair, err := certificate.NewAuthority("test", time.Now())
	require.NoError(t, err)
	return pair.Chain
}

func TestMistakesAboutTLS(t *testing.T) {
	for name, test := range map[string]struct {
		config topology.Config
		// key is the setting for which the first problem must be reported.
		key string
	}{
		"unknown mode": {topology.Config{TLS: "on"}, "tls"},
		"invalid name": {topology.Config{TLS: topology.TLSRequired,
			TLSNames: []string{"good.example.com", "no good"}},
			"tlsNames"},
		"control character in the renewal string": {topology.Config{TLSRenew: "a\nb"}, "tlsRenew"},
		"negative offset": {topology.Config{Ports: topology.PortsConfig{TLSOffset: -1}},
			"ports.tlsOffset"},
		// With an offset of 1, a TLS port equals the next plain-text port.
		"colliding ports": {topology.Config{TLS: topology.TLSOptional, Ports: topology.PortsConfig{TLSOffset: 1}},
			"ports"},
		"client CA without TLS": {topology.Config{TLSClientAuthority: newCACertificate(t)},
			"tlsClientCaCertificate"},
		"invalid client CA": {topology.Config{TLS: topology.TLSRequired, TLSClientAuthority: "none"},
			"tlsClientCaCertificate"},
		"inter-node TLS without TLS": {topology.Config{TLSInterNode: true}, "tlsInterNode"},
		"TLS option in rabbitmqConf": {topology.Config{TLS: topology.TLSRequired,
			RabbitMQConf: "ssl_options.verify = verify_peer"},
			"rabbitmqConf"},
	} {
		_, err := New("test", test.config)
		var problems topology.Problems
		require.ErrorAs(t, err, &problems, name)
		assert.Equal(t, test.key, problems[0].Key, name)
	}
}

func TestNodesOnSeveralHostsUseTLS(t *testing.T) {
	for name, test := range map[string]struct {
		config topology.Config
		// want is whether the connections between the nodes use TLS.
		want bool
	}{
		"off":                  {topology.Config{TLS: topology.TLSOff, Hosts: sampleHosts("a", "b", "c")}, false},
		"one host":             {topology.Config{TLS: topology.TLSOptional}, false},
		"requested explicitly": {topology.Config{TLS: topology.TLSOptional, TLSInterNode: true}, true},
		"hosts": {topology.Config{TLS: topology.TLSOptional, Hosts: sampleHosts("a", "b", "c")},
			true},
		"TLS only": {topology.Config{TLS: topology.TLSRequired, Hosts: sampleHosts("a", "b", "c")},
			true},
	} {
		cluster, err := New("test", test.config)
		require.NoError(t, err, name)
		assert.Equal(t, test.want, cluster.TLSInterNode, name)
	}
}

func TestAReachableStackRequiresTLSByDefault(t *testing.T) {
	for _, test := range []struct {
		config      topology.Config
		isReachable bool
	}{
		{topology.Config{}, false},
		{topology.Config{BindAddress: "::1"}, false},
		{topology.Config{BindAddress: "0.0.0.0"}, true},
		{topology.Config{BindAddress: "::"}, true},
		{topology.Config{BindAddress: "192.0.2.1"}, true},
		{topology.Config{Hosts: sampleHosts("a", "b", "c")}, true},
	} {
		c, err := New("dev", test.config)
		require.NoError(t, err)
		assert.Equal(t, test.isReachable, !c.HasPlainText(), test.config)
		assert.Equal(t, test.isReachable, c.HasTLS(), test.config)

		// The default must not change an existing stack, whose mode may be unknown.
		for _, previous := range []topology.TLS{topology.TLSOff, topology.TLSOptional, ""} {
			assert.Equal(t, test.isReachable, CheckTLSDefault(test.config, previous) != nil, test.config)
		}
		assert.NoError(t, CheckTLSDefault(test.config, topology.TLSRequired))
		test.config.TLS = topology.TLSOff
		assert.NoError(t, CheckTLSDefault(test.config, topology.TLSOff))
	}
}
