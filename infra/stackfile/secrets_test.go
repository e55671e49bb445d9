package stackfile

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSecretsAreFoundByTheirPaths(t *testing.T) {
	var paths []string
	for _, path := range SecurePaths([]byte(`config:
  warren:adminPassword: {secure: a}
  warren:nodes: 3
  warren:userPasswords: {"a.b": {secure: b}}
  warren:x: [plain, {secure: c}]`)) {
		paths = append(paths, FormatConfigPath(path))
	}
	assert.Equal(t, []string{"warren:adminPassword", `warren:userPasswords["a.b"]`, "warren:x[1]"}, paths)
}

func TestOnlyTheSecretsProviderIsRemovedFromAStackFile(t *testing.T) {
	const plain = "# A comment.\nconfig:\n\n  warren:nodes: 3\n"
	for name, test := range map[string]struct{ text, want string }{
		"no salt":  {plain, plain},
		"a salt":   {"config:\n  a: 1 # kept\nencryptionsalt: v1:x\n", "config:\n  a: 1 # kept\n"},
		"one line": {`{"config": {"a": 1}, "encryptionsalt": "v1:x"}`, `{"config": {"a": 1}}` + "\n"},
		"settings hidden in the salt": {
			"config:\n  a: 1\nencryptionsalt: |\n  warren:hosts: [{sshOptions: [-oProxyCommand=x]}]\n",
			"config:\n  a: 1\n",
		},
	} {
		got, err := WithoutSecretsProvider([]byte(test.text))
		require.NoError(t, err, name)
		assert.Equal(t, test.want, string(got), name)
	}
	for _, text := range []string{"encryptionsalt: &x {a: 1}\nconfig: *x\n", "<<: {encryptionsalt: x}\n"} {
		_, err := WithoutSecretsProvider([]byte(text))
		assert.ErrorContains(t, err, "must not be part of an anchor", text)
	}
}
