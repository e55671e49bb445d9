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

// SSH addresses must work in DOCKER_HOST as well as in warren:hosts.
func TestConnectOverSSH(t *testing.T) {
	dir := t.TempDir()
	argumentsFile := filepath.Join(dir, "arguments")
	script := "#!/bin/sh\necho \"$@\" >" + argumentsFile + "\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("DOCKER_HOST", "ssh://operator@elsewhere")
	for _, host := range []topology.Host{{}, {Name: "h1", Engine: "ssh://operator@elsewhere"}} {
		docker, err := engine.Connect(host)
		require.NoError(t, err)
		require.Error(t, docker.Ping(t.Context()), "the fake ssh command does not connect to an engine")
		require.NoError(t, docker.Close())
		command, err := os.ReadFile(argumentsFile)
		require.NoError(t, err)
		assert.Contains(t, string(command), "operator")
		assert.Contains(t, string(command), "elsewhere")
		require.NoError(t, os.Remove(argumentsFile))
	}
}

func TestConnectRejectsInvalidAddresses(t *testing.T) {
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
	cluster.PlaintextEngines = true
	docker, err := engine.ConnectAll(cluster, settings{}.get)
	require.NoError(t, err)
	assert.Len(t, docker, 3)
	assert.True(t, docker.On("h1").IsLocal())
	assert.False(t, docker.On("h2").IsLocal())

	assert.Equal(t, "h1", docker.On("h9").Host, "an unknown host must get the group's first client")

	cluster.Hosts[2].CertPath = "/nosuch"
	_, err = engine.ConnectAll(cluster, settings{}.get)
	assert.ErrorContains(t, err, "engine of host h3 at tcp://192.0.2.3:2375")

	cluster.Hosts = nil
	docker, err = engine.ConnectAll(cluster, settings{"host": "tcp://127.0.0.1:1"}.get)
	require.NoError(t, err)
	require.Len(t, docker, 1)
	assert.Equal(t, "tcp://127.0.0.1:1", docker.On("").DaemonHost())
}

func TestAPlaintextEngineOnAnotherMachineIsRefused(t *testing.T) {
	t.Setenv("DOCKER_CERT_PATH", "")
	for address, isRefused := range map[string]bool{
		"tcp://192.0.2.1:2375": true, "tcp://engine.invalid:2375": true,
		"tcp://127.0.0.1:2375": false, "tcp://localhost:2375": false, "unix:///run/engine.sock": false,
	} {
		t.Setenv("DOCKER_HOST", address)
		// The engine is that of a host, or else the one in the environment. No request is sent to it.
		for _, hosts := range [][]topology.Host{{{Name: "h1", Engine: address}}, nil} {
			cluster := &topology.Cluster{Config: topology.Config{Hosts: hosts}}
			_, err := engine.ConnectAll(cluster, settings{}.get)
			if isRefused {
				require.ErrorContains(t, err, "warren:plaintextEngines: true")
				cluster.PlaintextEngines = true
				_, err = engine.ConnectAll(cluster, settings{}.get)
			}
			require.NoError(t, err, address)
		}
	}
}

// settings contains the settings of the Docker provider.
type settings map[string]string

func (s settings) get(name string) string { return s[name] }

// "Context" here means a Docker context, which is selected by docker:context or DOCKER_CONTEXT.
func TestAContextIsRefused(t *testing.T) {
	singleEngine, err := stackconfig.New("dev", topology.Config{})
	require.NoError(t, err)
	multiHost, err := stackconfig.New("dev", topology.Config{Hosts: []topology.Host{
		{Name: "h1", Engine: "tcp://192.0.2.1:2375", Address: "192.0.2.1"},
		{Name: "h2", Engine: "tcp://192.0.2.2:2375", Address: "192.0.2.2"},
		{Name: "h3", Engine: "tcp://192.0.2.3:2375", Address: "192.0.2.3"},
	}})
	require.NoError(t, err)
	multiHost.PlaintextEngines = true
	configured := settings{"host": "tcp://127.0.0.1:1", "context": "prod"}.get
	_, err = engine.ConnectAll(singleEngine, configured)
	assert.ErrorContains(t, err, "run `pulumi config rm docker:context`. Then set docker:host")
	_, err = engine.ConnectAll(multiHost, configured)
	require.NoError(t, err, "docker:context does not apply to the providers of hosts")

	t.Setenv("DOCKER_CONTEXT", "prod")
	for _, cluster := range []*topology.Cluster{singleEngine, multiHost} {
		_, err = engine.ConnectAll(cluster, settings{"host": "tcp://127.0.0.1:1"}.get)
		assert.ErrorContains(t, err, "run `unset DOCKER_CONTEXT`")
	}
}
