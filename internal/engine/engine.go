// Package engine is the one way to the Docker engines of a stack. A Client is one engine, with short calls
// for what Warren does often; a Group is the engines of all hosts.
package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/docker/cli/cli/connhelper"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"

	"warren/topology"
)

// Client is the Docker engine of a host. What it has no call for is asked of the embedded client.
type Client struct {
	*client.Client
	// Host is the name of the host, empty for the only engine of a stack without hosts.
	Host string
}

const sshScheme = "ssh://"

// Connect returns a client of a host's engine: at a socket, at an address with TLS or without, or by SSH, for
// which it runs `ssh` with the user's own settings and `docker system dial-stdio` on the host. It does not
// talk to the engine yet. Without an engine, it is the one that `docker` uses: that of DOCKER_HOST or of the
// current context. A host without a name, which is that of docker:host, takes certificates from the
// environment as well.
func Connect(host topology.Host) (*Client, error) {
	if own := os.Getenv(client.EnvOverrideHost); host.Engine == "" && strings.HasPrefix(own, sshScheme) {
		host.Engine = own // which FromEnv does not understand
	}
	if host.Engine == "" {
		host.Engine = contextHost()
	}
	docker, err := newClient(host)
	switch {
	case err == nil:
		return &Client{docker, host.Name}, nil
	case host.Name == "":
		return nil, fmt.Errorf("invalid address of the Docker engine: %w; correct DOCKER_HOST or docker:host", err)
	default:
		return nil, fmt.Errorf("engine of host %s at %s: %w", host.Name, host.Engine, err)
	}
}

func newClient(host topology.Host) (*client.Client, error) {
	var opts []client.Opt
	switch {
	case host.Engine == "":
		opts = append(opts, client.FromEnv)
	case strings.HasPrefix(host.Engine, sshScheme):
		ssh, err := connhelper.GetConnectionHelperWithSSHOpts(host.Engine, host.SSHOptions)
		if err != nil {
			return nil, err
		}
		opts = append(opts, client.WithHost(ssh.Host), client.WithDialContext(ssh.Dialer))
	case host.Name == "":
		opts = append(opts, client.FromEnv, client.WithHost(host.Engine))
	default:
		opts = append(opts, client.WithHost(host.Engine))
	}
	if path := host.CertPath; path != "" {
		opts = append(opts, client.WithTLSClientConfig(
			filepath.Join(path, "ca.pem"), filepath.Join(path, "cert.pem"), filepath.Join(path, "key.pem")))
	}
	return client.New(opts...)
}

// IsLocal reports whether the engine runs on this machine, so that its ports and its disk can be examined
// from here.
func (c *Client) IsLocal() bool { return strings.HasPrefix(c.DaemonHost(), "unix://") }

// Ping returns an error if the engine does not answer.
func (c *Client) Ping(ctx context.Context) error {
	_, err := c.Client.Ping(ctx, client.PingOptions{})
	return err
}

// Info describes the engine and its machine.
func (c *Client) Info(ctx context.Context) (system.Info, error) {
	result, err := c.Client.Info(ctx, client.InfoOptions{})
	return result.Info, err
}

// Group is the engines of a stack: one for each host, or a single one without a name.
type Group []*Client

// ConnectHosts returns the engines of hosts, as Connect does.
func ConnectHosts(hosts ...topology.Host) (Group, error) {
	group, problems := make(Group, len(hosts)), make([]error, len(hosts))
	for i, host := range hosts {
		group[i], problems[i] = Connect(host)
	}
	if err := errors.Join(problems...); err != nil {
		return nil, err
	}
	return group, nil
}

// ConnectAll returns the engines that Pulumi's Docker provider uses for a cluster: those of its hosts, or the
// only one. setting returns a setting of the provider, such as docker:host for "host", or empty text.
func ConnectAll(cluster *topology.Cluster, setting func(name string) string) (Group, error) {
	if err := RefuseContext(setting("context"), setting("host"), cluster.HasHosts()); err != nil {
		return nil, err
	}
	if !cluster.HasHosts() {
		return ConnectHosts(topology.Host{Engine: setting("host")})
	}
	return ConnectHosts(cluster.Hosts...)
}

// On returns the engine of a host. For a host that is not in the group, such as one that is unreachable, it
// returns the first engine. That finds nothing of the host, for names are unique across a stack.
func (g Group) On(host string) *Client {
	return g[max(0, slices.IndexFunc(g, func(c *Client) bool { return c.Host == host }))]
}

// Close releases the connections to all engines.
func (g Group) Close() error {
	var problems []error
	for _, c := range g {
		problems = append(problems, c.Close())
	}
	return errors.Join(problems...)
}

// CurrentContext returns the name of the Docker context that the docker command uses, and the address of
// that context's engine. Both are empty if DOCKER_HOST is set, or if the docker command is missing or fails.
func CurrentContext(ctx context.Context) (name, address string) {
	if os.Getenv(client.EnvOverrideHost) != "" {
		return "", ""
	}
	output, err := exec.CommandContext(ctx, "docker", "context", "inspect", "--format",
		"{{.Name}} {{.Endpoints.docker.Host}}").Output()
	if err != nil {
		return "", ""
	}
	name, address, _ = strings.Cut(strings.TrimSpace(string(output)), " ")
	return name, address
}

// contextHost returns the address of the engine in the current Docker context. It returns an empty string if
// that is the default engine, which Docker's libraries and Pulumi's provider use anyway.
var contextHost = sync.OnceValue(func() string {
	_, address := CurrentContext(context.Background())
	if address == "" || resolveSocket(address) == resolveSocket(client.DefaultDockerHost) {
		return ""
	}
	return address
})

// resolveSocket returns the real path of the Unix socket at an engine address. If the address does not refer
// to an existing socket, it is returned unchanged.
func resolveSocket(address string) string {
	path, err := filepath.EvalSymlinks(strings.TrimPrefix(address, "unix://"))
	if err != nil {
		return address
	}
	return path
}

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
