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

	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

func TestTheEngineIsAskedForOpenFiles(t *testing.T) {
	docker, err := Connect(topology.Host{})
	require.NoError(t, err)
	cluster, err := stackconfig.New("dev", topology.Config{})
	require.NoError(t, err)
	before, err := docker.Containers(t.Context(), nil)
	require.NoError(t, err)

	few, err := docker.OpenFiles(t.Context(), cluster.Image, 1024)
	require.NoError(t, err)
	assert.Equal(t, 1024, few)
	most, err := docker.OpenFiles(t.Context(), cluster.Image, 1<<30)
	require.NoError(t, err)
	assert.Less(t, most, 1<<30, "no kernel grants that")
	assert.GreaterOrEqual(t, most, 1024)
	t.Logf("the engine grants %d, which is enough for %d connections", most, topology.MostConnections(most))

	free, err := docker.FreeDisk(t.Context(), cluster.Image, "")
	require.NoError(t, err)
	assert.Positive(t, free)

	for address, want := range map[string]bool{"127.0.0.1": true, "192.0.2.1": false} {
		has, err := docker.HasAddress(t.Context(), cluster.Image, address)
		require.NoError(t, err)
		assert.Equal(t, want, has, address)
	}

	after, err := docker.Containers(t.Context(), nil)
	require.NoError(t, err)
	was := func(c container.Summary) bool {
		return slices.ContainsFunc(before, func(b container.Summary) bool { return b.ID == c.ID })
	}
	for _, c := range after {
		if !was(c) {
			assert.NotRegexp(t, "ulimit|stat -f|true", c.Command, "nothing is left")
		}
	}
}

// An exec takes over its connection, which each way does differently. And an old engine must give what the
// types of the new client can read.
func TestEveryWayToAnEngine(t *testing.T) {
	own, err := Connect(topology.Host{})
	require.NoError(t, err)
	if !own.IsLocal() {
		t.Skip("the engine has no socket here")
	}
	for way, host := range map[string]func(*testing.T, *Client) topology.Host{
		"socket": func(*testing.T, *Client) topology.Host { return topology.Host{} },
		"SSH":    bySSH,
		"TLS":    byTLS,
	} {
		t.Run(way, func(t *testing.T) {
			docker, err := Connect(host(t, own))
			require.NoError(t, err)
			defer docker.Close()
			useContainer(t, docker)
		})
	}
}

func useContainer(t *testing.T, docker *Client) {
	ctx, stack := t.Context(), "test-engine-"+strings.ToLower(rand.Text())
	defer func() { assert.NoError(t, docker.RemoveStack(ctx, stack)) }()
	id, err := docker.RunDetached(ctx, &container.Config{
		Image: topology.DefaultHAProxyImage, Entrypoint: []string{"sleep", "300"},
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

// bySSH puts an ssh on the path that runs its command on this machine.
func bySSH(t *testing.T, _ *Client) topology.Host {
	folder := t.TempDir()
	script := "#!/bin/sh\nexec docker system dial-stdio\n"
	require.NoError(t, os.WriteFile(filepath.Join(folder, "ssh"), []byte(script), 0o700))
	t.Setenv("PATH", folder+":"+os.Getenv("PATH"))
	return topology.Host{Name: "h1", Engine: "ssh://operator@elsewhere"}
}

// byTLS puts a proxy before an engine, which wants a certificate of its clients.
func byTLS(t *testing.T, engine *Client) topology.Host {
	root, err := certificate.NewAuthority("test", time.Now())
	require.NoError(t, err)
	authority, err := certificate.ReadAuthority(root)
	require.NoError(t, err)
	subject := certificate.Subject{Name: "h1", Names: []string{"127.0.0.1"}, Peer: true}
	pair, err := authority.Issue(subject, "", time.Now())
	require.NoError(t, err)
	folder := t.TempDir()
	files := map[string]string{"ca.pem": root.Chain, "cert.pem": pair.Chain, "key.pem": pair.Key}
	for name, text := range files {
		require.NoError(t, os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600))
	}
	own, err := tls.X509KeyPair([]byte(pair.Chain), []byte(pair.Key))
	require.NoError(t, err)
	proxy := httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: "engine"}) },
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return engine.Dialer()(ctx) },
		},
	})
	proxy.TLS = &tls.Config{Certificates: []tls.Certificate{own}, ClientAuth: tls.RequireAnyClientCert}
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	return topology.Host{Name: "h1", Engine: "tcp://" + proxy.Listener.Addr().String(), CertPath: folder}
}
