package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestChangedSettingsAreNamedWithoutCredentials(t *testing.T) {
	deployed := deployedSettings{
		"warren:adminPassword": {Secret: true}, "warren:erlangCookie": {Secret: true},
		"warren:logLevel": {Value: "debug"}, "warren:memoryLimit": {Value: "1GiB"}, "warren:nodes": {Value: "3"},
		"warren:rabbitmqConf": {Value: "auth_ldap.other_bind.password = old"},
	}
	changes := deployed.changesTo(object{
		"docker:host": "tcp://me:s3cret@engine", "warren:adminPassword": "[secret]",
		"warren:memoryLimit": "2GiB", "warren:nodes": "3", "warren:statsPassword": "[secret]",
		"warren:rabbitmqConf": "auth_ldap.other_bind.password = new", "warren:tls": "required",
	})
	assert.Equal(t, "[+ docker:host - warren:erlangCookie - warren:logLevel: debug "+
		"~ warren:memoryLimit: 1GiB => 2GiB ~ warren:rabbitmqConf + warren:statsPassword + warren:tls: required]",
		fmt.Sprint(changes))
	assert.Empty(t, deployedSettings(nil).changesTo(object{"warren:nodes": "3"}), "a new stack has no changes")
}

func TestSettingsAreComparedWithTheLastSuccessfulDeployment(t *testing.T) {
	entry := func(kind, result, nodes string) string {
		return fmt.Sprintf(`{"kind": %q, "result": %q, "config": {"warren:nodes": {"value": %q}}}`, kind, result,
			nodes)
	}
	read := func(history string) deployedSettings {
		dir := t.TempDir()
		script := "#!/bin/sh\necho '[" + history + "]'\n"
		require.NoError(t, os.WriteFile(filepath.Join(dir, "pulumi"), []byte(script), 0o700))
		t.Setenv("PATH", dir)
		return (&Stack{root: dir}).readDeployedSettings(t.Context())
	}
	deployed := entry("update", "succeeded", "3")
	assert.Equal(t, deployedSettings{"warren:nodes": {Value: "3"}},
		read(entry("update", "failed", "4")+","+entry("refresh", "succeeded", "5")+","+deployed))
	assert.Nil(t, read(entry("destroy", "succeeded", "3")+","+deployed))
	assert.Nil(t, read(""))
	assert.Nil(t, read("not JSON"))
}
