//go:build cluster

package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
	"warren/test/pulumitest"
	"warren/topology/certificate"
)

// TestNewSettingsAreValidated checks the temporary node. No node may be replaced
// if the new settings do not work, and harmless settings must be deployed.
//
//cluster:long
func TestNewSettingsAreValidated(t *testing.T) {
	s := livestack.New(t, nil)
	s.MustUp()
	before := s.NodeIDs()
	conf := func(lines string) map[string]any { return map[string]any{"warren:rabbitmqConf": lines} }
	for _, c := range []struct {
		config  map[string]any
		wantErr string
	}{
		{conf("mqtt.subscription_ttl = 86400000"), "Line 1 of warren:rabbitmqConf is: mqtt.subscription_ttl"},
		{conf("default_consumer_timeout = 1000"), "You've tried to set default_consumer_timeout"},
		{conf("ssl_options.cacertfile = /x.pem"), "is: ssl_options.cacertfile = /x.pem"},
		{conf("channel_max = many"), "is: channel_max = many"},
		// The key is misspelled on purpose. The error quotes the line, but must hide the password.
		{conf("auth_ldap.pasword_of.password = s3cret"), "password = (hidden)"},
		{conf("management.disable_basic_auth = true"), "the management API does not accept Warren's password"},
		{conf("auth_mechanisms.1 = AMQPLAIN"), "a client cannot log in"},
		{conf("auth_backends.1 = internal\nauth_backends.2 = ldap"), "rabbit_auth_backend_ldap"},
		{map[string]any{"warren:advancedConfig": map[string]string{"rabbit": "{a, b c}"}}, "syntax error"},
		{map[string]any{"warren:logDriver": "no-such-driver"}, "no-such-driver"},
		{map[string]any{
			// The version, 1", contains a quote, so Erlang cannot parse the plugin's application file.
			"warren:pluginFiles": []string{pulumitest.PluginArchive(t, "ours-1.ez", "ours", `1"`)},
			"warren:plugins":     []string{"ours"},
		}, "erl_scan"}, // RabbitMQ's error names Erlang's tokenizer, not the plugin.
	} {
		s.Configure(c.config)
		_, err := s.Up(t.Context())
		if assert.ErrorContains(t, err, c.wantErr) {
			assert.NotContains(t, err.Error(), "s3cret")
		}
		require.Equal(t, before, s.NodeIDs(), c.config)
		for key := range c.config {
			s.Configure(map[string]any{key: nil})
		}
	}

	// These settings are harmless. One of them refers to a file that warren:files provides.
	s.Configure(conf("management.oauth_enabled = true\nhandshake_timeout = 30000\nlog.console = true\n" +
		"ssl_options.cacertfile = /etc/rabbitmq/ca.pem"))
	authority, err := certificate.NewAuthority("ldap", time.Now())
	require.NoError(t, err)
	s.Configure(map[string]any{"warren:files": map[string]string{"/etc/rabbitmq/ca.pem": authority.Chain}})
	s.SetSecret(`warren:files["/etc/rabbitmq/token"]`, "s3cret")
	requireNodesRunning(t, s.MustUp())
	s.Run("rabbit3", "grep", "-q", "s3cret", "/etc/rabbitmq/token")
	requireNoSecrets(t, s, "s3cret")
}
