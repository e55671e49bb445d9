package tools_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
)

func TestModulePathIsChanged(t *testing.T) {
	needs.Program(t, "perl")
	// In these files, @ stands for the module path, which is initially "burrow". Wherever "burrow" is spelled
	// out, it is not the module path but, for example, a command or an image name, and tools/module must leave
	// it unchanged.
	files := map[string]string{
		"go.mod":         "module @\n\nrequire @/clients v0.1.0\n\nreplace @/clients => ./clients\n",
		"clients/go.mod": "module @/clients\n",
		"clients/a.go":   "package clients\n",
		"shop/go.mod":    "module shop\n\nrequire (\n\t@ v0.1.0\n\tzoo v1.0.0\n)\n\nreplace @ => ../burrow\n",
		".golangci.yml":  "sections: [standard, prefix(@)]\n",
		"README.md":      "`@/clients`\n\nrequire @ v0.1.0\n\n\tburrow up\n",
		"agent/a.go": `package agent

import _ "@/clients/metrics"

var _ = []string{"@/agent", "burrow", "burrow/", "burrow/rabbitmq:4.3", "burrow/agent:1", "burrow/agents",
	"burrow:image", ".burrow/agent", "/etc/burrow/agent"}
`,
	}
	p := &project{t: t, dir: t.TempDir()}
	p.copy("tools/module")
	for name, text := range files {
		p.write(name, strings.ReplaceAll(text, "@", "burrow"))
	}
	// The imports of this file change their order, because each new module path sorts after "bytes".
	p.write("agent/b.go", "package agent\n\nimport (\n\t_ \"burrow/clients\"\n\t_ \"bytes\"\n)\n")
	for _, path := range []string{"example.com/acme/burrow", "example.com/acme/burrow/agent", "example.org/b"} {
		output, err := runShell(t, p.dir, "git init -q; tools/module "+path)
		require.NoError(t, err, output)
		for name, text := range files {
			assert.Equal(t, strings.ReplaceAll(text, "@", path), p.read(name))
		}
		assert.Contains(t, p.read("agent/b.go"), "\"bytes\"\n\t_ \""+path+"/clients\"", "imports must be sorted")
	}
	for _, invalid := range []string{"", "https://example.com/a", "example.com/a/", "example.com/a/v2"} {
		output, err := runShell(t, p.dir, "tools/module "+invalid)
		require.Error(t, err, invalid)
		assert.Contains(t, output, "not a valid module path")
	}
}
