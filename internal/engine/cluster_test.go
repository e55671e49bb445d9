//go:build cluster

package engine

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

// A probe measures something on the engine's machine by running a command in a short-lived container. The
// probes must return plausible values, and must remove their containers.
//
//cluster:long
func TestProbesOfTheEngine(t *testing.T) {
	docker, err := Connect(topology.Host{})
	require.NoError(t, err)
	cluster, err := stackconfig.New("dev", topology.Config{Image: testimage.Reference()})
	require.NoError(t, err)
	before, err := docker.Containers(t.Context(), nil)
	require.NoError(t, err)

	lowLimit, err := docker.OpenFileLimit(t.Context(), cluster.Image, 1024)
	require.NoError(t, err)
	assert.Equal(t, 1024, lowLimit)
	maxLimit, err := docker.OpenFileLimit(t.Context(), cluster.Image, 1<<30)
	require.NoError(t, err)
	assert.Less(t, maxLimit, 1<<30, "no kernel allows this many open files")
	assert.GreaterOrEqual(t, maxLimit, 1024)
	t.Logf("the engine allows %d open files, which is enough for %d connections", maxLimit,
		topology.MaxConnections(maxLimit))

	// The empty directory stands for the disk on which the engine stores its volumes.
	free, err := docker.FreeDisk(t.Context(), cluster.Image, "")
	require.NoError(t, err)
	assert.Positive(t, free)

	for address, want := range map[string]bool{"127.0.0.1": true, "192.0.2.1": false} {
		hasAddress, err := docker.HasAddress(t.Context(), cluster.Image, address)
		require.NoError(t, err)
		assert.Equal(t, want, hasAddress, address)
	}

	after, err := docker.Containers(t.Context(), nil)
	require.NoError(t, err)
	existedBefore := func(c container.Summary) bool {
		return slices.ContainsFunc(before, func(b container.Summary) bool { return b.ID == c.ID })
	}
	for _, c := range after {
		if !existedBefore(c) {
			// The pattern matches the commands that the probes run.
			assert.NotRegexp(t, "ulimit|stat -f|true", c.Command, "a probe container was left behind")
		}
	}
}

// Running a command in a container takes over the HTTP connection to the engine, and each transport
// implements that differently. The test also checks that the current client library can decode the
// responses of an older engine.
//
//cluster:long
func TestEveryTransport(t *testing.T) {
	local, err := Connect(topology.Host{})
	require.NoError(t, err)
	if !local.IsLocal() {
		t.Skip("the engine is not reachable through a local socket")
	}
	for transport, newHost := range map[string]func(*testing.T, *Client) topology.Host{
		"socket": func(*testing.T, *Client) topology.Host { return topology.Host{} },
		"SSH":    hostOverSSH,
		"TLS":    hostOverTLS,
	} {
		t.Run(transport, func(t *testing.T) {
			docker, err := Connect(newHost(t, local))
			require.NoError(t, err)
			defer docker.Close()
			exerciseContainer(t, docker)
		})
	}
}

// exerciseContainer starts a container, runs a command in it, and calls the client's query methods.
func exerciseContainer(t *testing.T, docker *Client) {
	ctx, stack := t.Context(), "test-engine-"+strings.ToLower(rand.Text())
	defer func() { assert.NoError(t, docker.RemoveStack(ctx, stack)) }()
	id, err := docker.RunDetached(ctx, &container.Config{
		Image: topology.LocalHAProxyImage, Entrypoint: []string{"sleep", "300"},
		Labels: map[string]string{topology.LabelStack: stack},
	}, nil, File{Path: "/etc/greeting", Content: "hello"})
	require.NoError(t, err)

	result, err := docker.Exec(ctx, id, "sh", "-c", "cat /etc/greeting; echo oh >&2; exit 3")
	require.NoError(t, err)
	assert.Equal(t, Result{ExitCode: 3, Stdout: "hello", Stderr: "oh\n"}, result)
	inspected, err := docker.Inspect(ctx, id)
	require.NoError(t, err)
	assert.Equal(t, container.StateRunning, inspected.State.Status)
	assert.True(t, inspected.NetworkSettings.Networks["bridge"].IPAddress.IsValid())
	stats, err := docker.Stats(ctx, id)
	require.NoError(t, err)
	assert.False(t, stats.Read.IsZero())
	running, err := docker.Running(ctx, OfStack(stack))
	require.NoError(t, err)
	assert.Len(t, running, 1)
	networks, err := docker.Networks(ctx, nil)
	require.NoError(t, err)
	assert.NotEmpty(t, networks)
	info, err := docker.Info(ctx)
	require.NoError(t, err)
	assert.Positive(t, info.MemTotal)
	assert.Regexp(t, `^version \d`, docker.DescribeImage(ctx, inspected.Image))
}

// hostOverSSH returns a host that is reached over SSH. It puts a fake ssh command on PATH that connects to
// the local engine.
func hostOverSSH(t *testing.T, _ *Client) topology.Host {
	dir := t.TempDir()
	script := "#!/bin/sh\n[ \"$1\" != -G ] && exec docker system dial-stdio\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return topology.Host{Name: "h1", Engine: "ssh://operator@elsewhere"}
}

// hostOverTLS returns a host that is reached over TLS. It starts a proxy in front of the engine that
// requires a client certificate.
func hostOverTLS(t *testing.T, engine *Client) topology.Host {
	root, err := certificate.NewAuthority("test", time.Now())
	require.NoError(t, err)
	authority, err := certificate.ReadAuthority(root)
	require.NoError(t, err)
	// Peer makes the certificate valid for clients too, so that the proxy and the client can both use it.
	subject := certificate.Subject{Name: "h1", AltNames: []string{"127.0.0.1"}, Peer: true}
	pair, err := authority.Issue(subject, "", time.Now())
	require.NoError(t, err)
	dir := t.TempDir()
	files := map[string]string{"ca.pem": root.Chain, "cert.pem": pair.Chain, "key.pem": pair.Key}
	for name, text := range files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	serverCertificate, err := tls.X509KeyPair([]byte(pair.Chain), []byte(pair.Key))
	require.NoError(t, err)
	proxy := httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: "engine"}) },
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return engine.Dialer()(ctx) },
		},
	})
	proxy.TLS = &tls.Config{Certificates: []tls.Certificate{serverCertificate},
		ClientAuth: tls.RequireAnyClientCert}
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	return topology.Host{Name: "h1", Engine: "tcp://" + proxy.Listener.Addr().String(), CertPath: dir}
}

// By default, Erlang has at least 65,536 ports, and as many as the open file limit if that is higher.
func TestThePortProbeStartsASmallErlangVM(t *testing.T) {
	c, err := Connect(topology.Host{})
	require.NoError(t, err)
	defer c.Close()
	const printLimit = `io:format("~b ports", [erlang:system_info(port_limit)]), halt().`
	result, err := c.Probe(t.Context(), testimage.Reference(),
		[]string{"bash", "-c", listenScript, "bash", printLimit, "1"})
	require.NoError(t, err)
	assert.Contains(t, result.Output(), "1024 ports")
}
