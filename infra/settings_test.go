package main

import (
	"testing"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/component"
	"warren/test/enginetest"
	"warren/topology"
)

func TestSettingsOfAProjectWithAnotherName(t *testing.T) {
	s := settingsOf(&pulumi.RunInfo{
		Project: "shop",
		Config: map[string]string{
			"shop:nodes": "3", "shop:logLevel": "debug", "shop:adminPassword": "secret",
			"warren:nodes": "5",
			"docker:host":  "unix:///engine",
		},
		ConfigSecretKeys: []string{"shop:adminPassword"},
	})
	assert.Equal(t, "5", s.values["warren:nodes"], "Warren's own namespace wins")
	assert.Equal(t, "debug", s.values["warren:logLevel"])
	assert.Equal(t, "unix:///engine", s.docker("host"))
	assert.Contains(t, s.encrypted, "warren:adminPassword")
	assert.NotContains(t, s.encrypted, "warren:nodes")
}

func TestConfiguredSecrets(t *testing.T) {
	all := settings{
		values: map[string]string{
			keyOf("adminPassword"): "a", keyOf("statsPassword"): "b", keyOf("erlangCookie"): "c",
		},
		encrypted: []string{keyOf("adminPassword"), keyOf("statsPassword"), keyOf("erlangCookie")},
	}
	configured, err := all.secrets()
	require.NoError(t, err)
	assert.Equal(t, topology.Secrets{AdminPassword: "a", StatsPassword: "b", ErlangCookie: "c"}, configured)

	delete(all.values, keyOf("erlangCookie"))
	configured, err = all.secrets()
	require.NoError(t, err)
	assert.Equal(t, topology.Secrets{AdminPassword: "a", StatsPassword: "b"}, configured,
		"the state keeps the cookie")

	all.values[keyOf("erlangCookie")] = ""
	_, err = all.secrets()
	assert.ErrorContains(t, err, "warren:erlangCookie is empty")
	all.values[keyOf("erlangCookie")] = "a b"
	_, err = all.secrets()
	assert.ErrorContains(t, err, "warren:erlangCookie contains a character")

	all.encrypted = nil
	_, err = all.secrets()
	assert.ErrorContains(t, err, "warren:adminPassword is stored in plain text")
	assert.ErrorContains(t, err, "pulumi config set --secret warren:statsPassword")
}

func TestMistakesAreReportedAtOnce(t *testing.T) {
	r, err := deploy(t, &enginetest.Fake{}, map[string]string{
		"warren:nodes": "zero", "warren:imgae": "rabbitmq:4.3", keyOf("adminPassword"): "plain",
		"aws:region": "ignored",
	})
	require.ErrorIs(t, err, component.ErrReported)
	assert.Empty(t, r.Resources, "nothing is made of a configuration with mistakes")

	_, err = settings{values: map[string]string{
		"warren:nodes": "zero", "warren:imgae": "rabbitmq:4.3", keyOf("adminPassword"): "plain",
		"aws:region": "ignored",
	}}.resolve("dev")
	for _, mistake := range []string{"3 mistakes", "warren:nodes", "warren:imgae", "warren:adminPassword"} {
		assert.ErrorContains(t, err, mistake)
	}
	assert.NotContains(t, err.Error(), "aws")
}
