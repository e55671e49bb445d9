//go:build cluster

package firstrun

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/internal/wait"
	"warren/lab/hosts"
	"warren/test/livestack"
	"warren/topology"
)

// The credentials for the repositories under private/.
const (
	registryUser     = "reader"
	registryPassword = "s3cret-of-the-registry"
)

// registry is an instance of Debian's docker-registry, which the Docker engines of the lab (a set of
// simulated hosts) use as a mirror of the default registry. The engines pull through a proxy. The proxy
// requires a login for repositories under private/, and responds with a rate-limit error for repositories
// under limited/.
type registry struct {
	// proxyAddress is the address of the proxy, which the lab's engines pull from. localAddress is the address
	// of the registry itself, which this machine's engine pushes to.
	proxyAddress, localAddress string
}

// startRegistry starts a registry that contains the default images of `warren init`.
func startRegistry(t *testing.T, lab *hosts.Lab) registry {
	t.Helper()
	// The registry can listen on any free port. It borrows the one that FreePorts reserves for HAProxy's
	// statistics.
	r := registry{
		proxyAddress: lab.RegistryAddress().String(),
		localAddress: fmt.Sprint("127.0.0.1:", livestack.FreePorts(t).Stats),
	}
	dir := t.TempDir()
	config := fmt.Sprintf("version: 0.1\nstorage: {filesystem: {rootdirectory: %q}}\nhttp: {addr: %q}\n",
		dir, r.localAddress)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "config.yml"), []byte(config), 0o600))
	server := exec.CommandContext(t.Context(), "docker-registry", "serve", filepath.Join(dir, "config.yml"))
	require.NoError(t, server.Start(), "install the package docker-registry")
	// By the time this cleanup runs, the server has been killed, because the test's context is canceled before
	// cleanups run.
	t.Cleanup(func() { _ = server.Wait() })
	require.NoError(t, wait.Within(t.Context(), time.Minute, 100*time.Millisecond, "the registry",
		func(ctx context.Context) error {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", r.localAddress)
			if err != nil {
				return err
			}
			return conn.Close()
		}))

	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", r.proxyAddress)
	require.NoError(t, err)
	proxy := &httptest.Server{
		Listener: listener, Config: &http.Server{Handler: r.proxy(), ReadHeaderTimeout: time.Minute},
	}
	proxy.Start()
	t.Cleanup(proxy.Close)

	r.push(t, buildImage(t, "rabbitmq", testimage.Reference()), "library/"+officialName())
	r.push(t, buildImage(t, "haproxy", topology.LocalHAProxyImage), "library/"+topology.OfficialHAProxyImage)
	return r
}

// officialName returns the name under which the registry serves the image under test. That is the name of the
// default image if the series is the same, because a node must run the series that its tag indicates.
func officialName() string {
	return topology.OfficialEquivalent(topology.LocalImage + ":" + testimage.Series().String())
}

func (r registry) proxy() http.Handler {
	backend := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: r.localAddress})
	refuse := func(w http.ResponseWriter, status int, code string) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"errors": [{"code": %q, "message": %q}]}`, code, http.StatusText(status))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		user, password, _ := request.BasicAuth()
		switch path := request.URL.Path; {
		case strings.HasPrefix(path, "/v2/limited/"):
			refuse(w, http.StatusTooManyRequests, "TOOMANYREQUESTS")
		case strings.HasPrefix(path, "/v2/private/") && (user != registryUser || password != registryPassword):
			refuse(w, http.StatusUnauthorized, "UNAUTHORIZED")
		default:
			backend.ServeHTTP(w, request)
		}
	})
}

// push pushes an image from this machine's engine to the registry under the given name.
func (r registry) push(t *testing.T, image, name string) {
	t.Helper()
	tag := r.localAddress + "/" + name
	docker(t, "tag", image, tag)
	docker(t, "push", tag)
	docker(t, "rmi", tag)
}

// buildImage builds testdata/<dockerfile>.Dockerfile on top of the base image from, and returns the new
// image's reference. arguments contains build arguments of the form NAME=VALUE. The image is removed when
// the test ends.
func buildImage(t *testing.T, dockerfile, from string, arguments ...string) string {
	t.Helper()
	image := "warren-test/" + strings.ToLower(rand.Text()) + ":" + testimage.Series().String()
	args := []string{"build", "--quiet", "--tag", image, "--file", "testdata/" + dockerfile + ".Dockerfile"}
	for _, argument := range append(arguments, "IMAGE="+from) {
		args = append(args, "--build-arg", argument)
	}
	docker(t, append(args, "testdata")...)
	livestack.CleanUp(t, func() {
		output, err := exec.Command("docker", "rmi", "--force", image).CombinedOutput()
		assert.NoError(t, err, "%s", output)
	})
	return image
}

// docker runs a docker command against this machine's engine.
func docker(t *testing.T, args ...string) {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), "docker", args...).CombinedOutput()
	require.NoError(t, err, "docker %q: %s", args, output)
}
