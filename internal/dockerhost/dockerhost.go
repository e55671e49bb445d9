// Package dockerhost connects to the Docker engines of hosts, and does there what takes several calls.
package dockerhost

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/docker/cli/cli/connhelper"
	"github.com/docker/docker/client"

	"warren/topology"
)

// secureShell begins the address of an engine that is reached by SSH.
const secureShell = "ssh://"

// Connect returns a client of a host's engine: at a socket, at an address with TLS or without, or by SSH, for
// which it runs `ssh` with the user's own settings and `docker system dial-stdio` on the host. It does not
// talk to the engine yet. Without an engine, it is the one that `docker` uses: that of DOCKER_HOST or of the
// current context. A host without a name, which is that of docker:host, takes certificates from the
// environment as well.
func Connect(host topology.Host) (*client.Client, error) {
	opts := []client.Opt{client.WithAPIVersionNegotiation()}
	if own := os.Getenv(client.EnvOverrideHost); host.Engine == "" && strings.HasPrefix(own, secureShell) {
		host.Engine = own // which FromEnv does not understand
	}
	if host.Engine == "" {
		host.Engine = contextHost()
	}
	switch {
	case host.Engine == "":
		opts = append(opts, client.FromEnv)
	case strings.HasPrefix(host.Engine, secureShell):
		helper, err := connhelper.GetConnectionHelperWithSSHOpts(host.Engine, host.SSHOptions)
		if err != nil {
			return nil, failed(host, err)
		}
		opts = append(opts,
			client.WithHTTPClient(&http.Client{Transport: &http.Transport{DialContext: helper.Dialer}}),
			client.WithHost(helper.Host), client.WithDialContext(helper.Dialer))
	case host.Name == "":
		opts = append(opts, client.FromEnv, client.WithHost(host.Engine))
	default:
		opts = append(opts, client.WithHost(host.Engine))
	}
	if path := host.CertPath; path != "" {
		opts = append(opts, client.WithTLSClientConfig(
			filepath.Join(path, "ca.pem"), filepath.Join(path, "cert.pem"), filepath.Join(path, "key.pem")))
	}
	docker, err := client.NewClientWithOpts(opts...)
	if err != nil {
		return nil, failed(host, err)
	}
	return docker, nil
}

// contextHost returns the address of the engine in the Docker context that `docker` uses, if that is another
// than the one which Docker's libraries and Pulumi's provider use; otherwise it is empty.
var contextHost = sync.OnceValue(func() string {
	if os.Getenv(client.EnvOverrideHost) != "" {
		return ""
	}
	output, err := exec.CommandContext(context.Background(), "docker", "context", "inspect", "--format",
		"{{.Endpoints.docker.Host}}").Output()
	socket := func(address string) string {
		path, _ := filepath.EvalSymlinks(strings.TrimPrefix(address, "unix://"))
		return cmp.Or(path, address)
	}
	host := strings.TrimSpace(string(output))
	if err != nil || socket(host) == socket(client.DefaultDockerHost) {
		return ""
	}
	return host
})

// RefuseContext returns an error if Warren would look at one engine, and Pulumi would change another, because
// of a Docker context. The provider prefers a context that is named to every address, also to those of hosts,
// and does not follow `docker context use`. configured is docker:context and host docker:host, which do not
// apply to the hosts of a stack that has some.
func RefuseContext(configured, host string, hasHosts bool) error {
	name, remove := os.Getenv("DOCKER_CONTEXT"), "unset DOCKER_CONTEXT"
	if configured != "" && !hasHosts {
		name, remove = configured, "pulumi config rm docker:context"
	}
	if name == "" && host == "" && !hasHosts && contextHost() != "" {
		return fmt.Errorf("your Docker context is the engine at %s, and Pulumi would use another one: run `export "+
			"DOCKER_HOST=%[1]s`, or set docker:host", contextHost())
	}
	if name == "" {
		return nil
	}
	then := ""
	if !hasHosts {
		then = fmt.Sprintf(". Then set docker:host to the address that `docker context inspect %s` shows", name)
	}
	return fmt.Errorf("the Docker provider would use the context %s, which Warren can't follow: run `%s`%s",
		name, remove, then)
}

func failed(host topology.Host, err error) error {
	if host.Name == "" {
		return fmt.Errorf("invalid address of the Docker engine: %w; correct DOCKER_HOST or docker:host", err)
	}
	return fmt.Errorf("engine of host %s at %s: %w", host.Name, host.Engine, err)
}
