package deploy

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSecretsAreFoundByTheirPaths(t *testing.T) {
	var paths []string
	for _, path := range securePaths([]byte(`config:
  warren:adminPassword: {secure: a}
  warren:nodes: 3
  warren:userPasswords: {"a.b": {secure: b}}
  warren:x: [plain, {secure: c}]`)) {
		paths = append(paths, pathText(path))
	}
	assert.Equal(t, []string{"warren:adminPassword", `warren:userPasswords["a.b"]`, "warren:x[1]"}, paths)
}

func TestUnpackWritesWhatIsMissingForThisMachine(t *testing.T) {
	dir, home := t.TempDir(), t.TempDir()
	t.Setenv("HOME", home)
	saved := map[string][]byte{
		savedState:            []byte("{}"),
		"project/Pulumi.yaml": []byte("name: q\nruntime: warren\nbackend: {url: 'file:///gone/.warren/q-1'}\n"),
		"project/app.yaml":    []byte("old"),
		"project/Pulumi.prod.yaml": []byte("config:\n  # hosts\n  warren:hosts:\n" +
			"    - {name: h1, engine: 'ssh://192.0.2.1', address: 192.0.2.1}\n"),
	}
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		return string(text)
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "app.yaml"), []byte("mine"), 0o600))
	_, err := Unpack(t.Context(), dir, "prod", saved, []string{"192.0.2.7", "192.0.2.8"})
	require.ErrorContains(t, err, "had 1 host, and --host names 2")
	for _, want := range [][]string{{"Pulumi.prod.yaml", "Pulumi.yaml"}, nil} {
		written, err := Unpack(t.Context(), dir, "prod", saved, []string{"192.0.2.7"})
		require.NoError(t, err)
		assert.Equal(t, want, written)
	}
	assert.Equal(t, "mine", read("app.yaml"))
	assert.Contains(t, read("Pulumi.yaml"), "file://"+home+"/.warren/q-1")
	assert.Contains(t, read("Pulumi.prod.yaml"), "# hosts")
	assert.NotContains(t, read("Pulumi.prod.yaml"), "192.0.2.1")

	_, err = Unpack(t.Context(), dir, "prod", saved, []string{"192.0.2.9"})
	assert.ErrorContains(t, err, "with other hosts")
	saved["project/Pulumi.yaml"] = []byte("name: other\nruntime: warren\n")
	_, err = Unpack(t.Context(), dir, "prod", saved, nil)
	assert.ErrorContains(t, err, "has another")
}

func TestARestoreDeletesOnlyWhatItMay(t *testing.T) {
	for name, test := range map[string]struct {
		volume          nodeVolume
		replace         []string
		resumes, delete bool
	}{
		"a cluster's":                {volume: nodeVolume{node: "a"}, resumes: true},
		"that of a killed restore":   {volume: nodeVolume{node: "a", archive: "x"}, resumes: true, delete: true},
		"that of an earlier restore": {volume: nodeVolume{node: "a", archive: "x"}},
		"a restored cluster elsewhere": {volume: nodeVolume{node: "a", archive: "x", deployed: true},
			resumes: true},
		"one that was saved":     {volume: nodeVolume{node: "a"}, replace: []string{"a"}, delete: true},
		"one that has come back": {volume: nodeVolume{node: "b"}, replace: []string{"a"}},
	} {
		err := new(Stack).checkVolumes([]nodeVolume{test.volume}, test.replace, test.resumes)
		assert.Equal(t, test.delete, err == nil, name)
	}
}
