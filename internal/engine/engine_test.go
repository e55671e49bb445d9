package engine_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/topology"
	"warren/topology/stackconfig"
)

// An engine at DOCKER_HOST may be reached by SSH, as one of warren:hosts may.
func TestEnginesBySSH(t *testing.T) {
	folder := t.TempDir()
	said := filepath.Join(folder, "said")
	script := "#!/bin/sh\necho \"$@\" >" + said + "\n"
	require.NoError(t, os.WriteFile(filepath.Join(folder, "ssh"), []byte(script), 0o700))
	t.Setenv("PATH", folder+":"+os.Getenv("PATH"))
	t.Setenv("DOCKER_HOST", "ssh://operator@elsewhere")
	for _, host := range []topology.Host{{}, {Name: "h1", Engine: "ssh://operator@elsewhere"}} {
		docker, err := engine.Connect(host)
		require.NoError(t, err)
		require.Error(t, docker.Ping(t.Context()), "nobody answers")
		require.NoError(t, docker.Close())
		command, err := os.ReadFile(said)
		require.NoError(t, err)
		assert.Contains(t, string(command), "operator")
		assert.Contains(t, string(command), "elsewhere")
		require.NoError(t, os.Remove(said))
	}
}

func TestAddressesThatAreNone(t *testing.T) {
	_, err := engine.Connect(topology.Host{Name: "h1", Engine: "nonsense"})
	require.ErrorContains(t, err, "engine of host h1 at nonsense")
	t.Setenv("DOCKER_HOST", "nonsense")
	_, err = engine.Connect(topology.Host{})
	assert.ErrorContains(t, err, "correct DOCKER_HOST")
}

func TestConnectAll(t *testing.T) {
	cluster, err := stackconfig.New("dev", topology.Config{Hosts: []topology.Host{
		{Name: "h1", Engine: "unix:///run/h1.sock", Address: "192.0.2.1"},
		{Name: "h2", Engine: "ssh://root@192.0.2.2", Address: "192.0.2.2"},
		{Name: "h3", Engine: "tcp://192.0.2.3:2375", Address: "192.0.2.3"},
	}})
	require.NoError(t, err)
	docker, err := engine.ConnectAll(cluster, settings{}.get)
	require.NoError(t, err)
	assert.Len(t, docker, 3)
	assert.True(t, docker.On("h1").IsLocal())
	assert.False(t, docker.On("h2").IsLocal())

	assert.Equal(t, "h1", docker.On("h9").Host, "a host that is not in the group")

	cluster.Hosts[2].CertPath = "/nosuch"
	_, err = engine.ConnectAll(cluster, settings{}.get)
	assert.ErrorContains(t, err, "engine of host h3 at tcp://192.0.2.3:2375")

	cluster.Hosts = nil
	docker, err = engine.ConnectAll(cluster, settings{"host": "tcp://127.0.0.1:1"}.get)
	require.NoError(t, err)
	require.Len(t, docker, 1)
	assert.Equal(t, "tcp://127.0.0.1:1", docker.On("").DaemonHost())
}

// settings are those of the Docker provider.
type settings map[string]string

func (s settings) get(name string) string { return s[name] }

func TestAContextIsRefused(t *testing.T) {
	one, err := stackconfig.New("dev", topology.Config{})
	require.NoError(t, err)
	several, err := stackconfig.New("dev", topology.Config{Hosts: []topology.Host{
		{Name: "h1", Engine: "tcp://192.0.2.1:2375", Address: "192.0.2.1"},
		{Name: "h2", Engine: "tcp://192.0.2.2:2375", Address: "192.0.2.2"},
		{Name: "h3", Engine: "tcp://192.0.2.3:2375", Address: "192.0.2.3"},
	}})
	require.NoError(t, err)
	configured := settings{"host": "tcp://127.0.0.1:1", "context": "prod"}.get
	_, err = engine.ConnectAll(one, configured)
	assert.ErrorContains(t, err, "run `pulumi config rm docker:context`. Then set docker:host")
	_, err = engine.ConnectAll(several, configured)
	require.NoError(t, err, "the providers of hosts do not take it")

	t.Setenv("DOCKER_CONTEXT", "prod")
	for _, cluster := range []*topology.Cluster{one, several} {
		_, err = engine.ConnectAll(cluster, settings{"host": "tcp://127.0.0.1:1"}.get)
		assert.ErrorContains(t, err, "run `unset DOCKER_CONTEXT`")
	}
}
