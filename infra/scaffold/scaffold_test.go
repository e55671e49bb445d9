package scaffold

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"warren/definitions"
	"warren/infra/stackfile"
	"warren/internal/project"
	"warren/test/needs"
	"warren/test/pulumienv"
	"warren/topology"
	"warren/topology/stackconfig"
)

// newEmptyDir returns an empty directory, and puts a fake pulumi on PATH. The directory is named "007",
// which YAML parses as a number unless it is quoted.
func newEmptyDir(t *testing.T) string {
	t.Helper()
	bin := t.TempDir()
	dir := filepath.Join(t.TempDir(), "007")
	require.NoError(t, os.WriteFile(filepath.Join(bin, "pulumi"), []byte("#!/bin/sh\n"), 0o700))
	require.NoError(t, os.Mkdir(dir, 0o700))
	t.Setenv("PATH", bin)
	t.Setenv("HOME", t.TempDir())
	pulumienv.Isolate(t)
	return dir
}

// createStack calls Create, and returns the cluster that the new stack file describes.
func createStack(t *testing.T, dir, stack string, choices Choices) *topology.Cluster {
	t.Helper()
	_, err := Create(t.Context(), dir, stack, choices, io.Discard)
	require.NoError(t, err)
	s, err := stackfile.Read(dir, stack, nil)
	require.NoError(t, err)
	raw := map[string]string{}
	for name, key := range stackconfig.Keys(s.Project, s.Values) {
		raw[name] = s.Values[key]
	}
	config, problems := stackconfig.Decode(raw)
	cluster, err := stackconfig.New(stack, config, problems...)
	require.NoError(t, err)
	return cluster
}

func TestNewProjectUsesProductionDefaults(t *testing.T) {
	dir := newEmptyDir(t)
	c := createStack(t, dir, "prod", Choices{})
	assert.True(t, c.Protected)
	assert.Equal(t, []string{topology.OfficialImage, topology.OfficialHAProxyImage}, c.Images())
	assert.Equal(t, "amqp://admin:@127.0.0.1:5672/%2F", c.Outputs(topology.Secrets{}).AMQPURL)
	assert.Contains(t, project.Backend(t.Context(), dir), "file://"+project.Home()+"/007-")
	text, err := os.ReadFile(filepath.Join(dir, c.Application[0]))
	require.NoError(t, err)
	app, err := definitions.Parse(definitions.Target{Series: c.Series}, definitions.Source{Text: text})
	require.NoError(t, err)
	assert.Empty(t, app.OfKind(definitions.VHost),
		"the template must declare no vhost, because a default queue type of quorum would lose delayed jobs")
	for _, queue := range app.OfKind(definitions.Queue) {
		assert.Equal(t, topology.QuorumQueue, queue.QueueType(), queue.Name)
	}

	backend := project.Backend(t.Context(), dir)
	c = createStack(t, dir, "secure", Choices{TLS: topology.TLSOptional, Monitoring: true})
	assert.Equal(t, backend, project.Backend(t.Context(), dir), "a second stack changes no other file")
	assert.Equal(t, "https://127.0.0.1:15671", c.Outputs(topology.Secrets{}).ManagementURL)
	assert.Contains(t, c.Images(), topology.OfficialPrometheusImage)

	c = createStack(t, dir, "spread", Choices{Hosts: []string{
		"root@192.0.2.1", "tcp://192.0.2.2:2375", "unix:///run/engine=192.0.2.3",
	}})
	assert.Equal(t, topology.Host{Name: "h1", Engine: "ssh://root@192.0.2.1", Address: "192.0.2.1"}, c.Hosts[0])
	assert.Equal(t, "amqps://admin:@192.0.2.1:5671/%2F", c.Outputs(topology.Secrets{}).AMQPURL)
}

func TestANewStackGetsTLSWithAReachableAddress(t *testing.T) {
	for chosen, want := range map[topology.TLS]topology.TLS{
		"": topology.TLSRequired, topology.TLSOff: topology.TLSOff,
	} {
		dir := newEmptyDir(t)
		createStack(t, dir, "prod", Choices{TLS: chosen})
		s, err := stackfile.Read(dir, "prod", []string{"warren:bindAddress=0.0.0.0"})
		require.NoError(t, err)
		cluster, err := stackconfig.Parse("prod", s.WarrenSettings())
		require.NoError(t, err)
		assert.Equal(t, want, cluster.TLS)
	}
}

func TestTheBackendsPasswordIsNotWritten(t *testing.T) {
	dir := newEmptyDir(t)
	t.Setenv("PULUMI_BACKEND_URL", "postgres://me:s3cret@db/states?sslpassword=s3cret")
	createStack(t, dir, "prod", Choices{})
	assert.Equal(t, "postgres://me@db/states", project.Read(dir).Backend.URL)
}

func TestABackendWithAPasswordIsRefused(t *testing.T) {
	const backend = "postgres://db/states?password=s3cret"
	_, err := Choices{Backend: backend}.Render(t.Context(), t.TempDir(), "prod")
	require.ErrorContains(t, err, "Pass postgres://db/states, and set PULUMI_BACKEND_URL")
}

func TestCreateWritesNothingOnError(t *testing.T) {
	for wantErr, test := range map[string]struct {
		stack   string
		choices Choices
		prepare func(t *testing.T, dir string)
	}{
		"warren:tls":             {stack: "prod", choices: Choices{TLS: "yes"}},
		"warren:nodes":           {stack: "prod", choices: Choices{Hosts: []string{"192.0.2.1"}}},
		"unix:///a=ADDRESS":      {stack: "prod", choices: Choices{Hosts: []string{"unix:///a"}}},
		"not a valid stack name": {stack: "../prod"},
		"it contains notes.txt": {stack: "prod", prepare: func(t *testing.T, dir string) {
			touch(t, dir, "notes.txt")
		}},
		"it contains Pulumi.yaml": {stack: "prod", prepare: func(t *testing.T, dir string) {
			touch(t, dir, "Pulumi.yaml")
		}},
		"there is no pulumi": {stack: "prod", prepare: func(t *testing.T, _ string) {
			t.Setenv("PATH", "")
			t.Setenv("PULUMI_RELEASES", "http://127.0.0.1:1")
		}},
	} {
		t.Run(wantErr, func(t *testing.T) {
			dir := newEmptyDir(t)
			if test.prepare != nil {
				test.prepare(t, dir)
			}
			_, err := Create(t.Context(), dir, test.stack, test.choices, io.Discard)
			require.ErrorContains(t, err, wantErr)
			assert.NoFileExists(t, filepath.Join(dir, "app.yaml"))
			assert.NoDirExists(t, project.Home())
		})
	}
}

func touch(t *testing.T, dir, name string) {
	require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
}

func TestSchemasAcceptTheProjectFiles(t *testing.T) {
	dir := newEmptyDir(t)
	createStack(t, dir, "prod", Choices{Hosts: []string{"192.0.2.1", "192.0.2.2", "192.0.2.3"}})
	require.NoError(t, WriteSupportFiles(dir))
	validate := func(schema string, text []byte) error {
		var value any
		require.NoError(t, yaml.Unmarshal(text, &value))
		asJSON, err := json.Marshal(value)
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(asJSON, &value))
		return jsonschema.NewCompiler().MustCompile(filepath.Join(dir, ".warren", schema)).Validate(value)
	}
	check := func(t *testing.T, schema, file string) {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		assert.NoError(t, validate(schema, text), file)
		// Each file contains one of these two keys. The schema must reject it when it is misspelled.
		misspelt := strings.NewReplacer("warren:nodes", "warren:node", "configure", "confgure").
			Replace(string(text))
		assert.Error(t, validate(schema, []byte(misspelt)), file)
		// Only the generated files, which are in dir, refer to their schema.
		assert.Equal(t, strings.HasPrefix(file, dir), bytes.Contains(text, []byte("$schema=.warren/"+schema)))
	}
	check(t, "stack.schema.json", dir+"/Pulumi.prod.yaml")
	check(t, "app.schema.json", dir+"/app.yaml")
	t.Run("samples", func(t *testing.T) {
		needs.UneditedSamples(t)
		check(t, "stack.schema.json", "../../Pulumi.staging.yaml")
		check(t, "stack.schema.json", "../../Pulumi.tutorial.yaml")
		check(t, "app.schema.json", "../../examples/application/app.yaml")
	})
	// The schema must also accept a number in quotes, an encrypted value, and another provider's setting.
	assert.NoError(t, validate("stack.schema.json",
		[]byte(`config: {"warren:nodes": "3", "warren:rabbitmqConf": {secure: x}, "docker:host": a}`)))
}

func TestDefinitionsFilesComeFromTheStackFile(t *testing.T) {
	dir := newEmptyDir(t)
	createStack(t, dir, "prod", Choices{})
	files, isSet := stackfile.DefinitionsFiles(dir, "prod")
	assert.True(t, isSet)
	assert.Equal(t, []string{"app.yaml"}, files)
	_, isSet = stackfile.DefinitionsFiles(dir, "other")
	assert.False(t, isSet)
}
