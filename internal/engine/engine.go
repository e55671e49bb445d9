// Package engine is Warren's client for Docker engines. A [Client] talks to one engine, and has convenience
// methods for the operations that Warren uses often. A [Group] contains the clients for all hosts of a
// stack.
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

	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"

	"warren/topology"
)

// Client is a client for the Docker engine of one host. Operations without a convenience method are
// available through the embedded client.
type Client struct {
	*client.Client
	// Host is the name of the engine's host in warren:hosts. It is empty for a "stack without hosts", which
	// does not set warren:hosts and runs on a single engine.
	Host string
}

// Connect returns a client for a host's engine, without contacting the engine yet. The address can be a
// Unix socket, a TCP address with or without TLS, or an SSH destination. For SSH, the client runs `ssh`
// with the user's own configuration, and `docker system dial-stdio` on the host. All clients that
// connect to a host at about the same time share one SSH login.
//
// If host.Engine is empty, Connect uses the same engine as the docker command, which is selected by
// DOCKER_HOST or the current context. If host.Name is empty, host stands for the only engine of a stack
// without hosts, and host.Engine is the docker:host setting. In that case, TLS certificates are also read
// from the environment.
func Connect(host topology.Host) (*Client, error) {
	fromEnv := topology.Host{Engine: os.Getenv(client.EnvOverrideHost)}
	if host.Engine == "" && fromEnv.UsesSSH() {
		host.Engine = fromEnv.Engine // client.FromEnv does not support SSH addresses.
	}
	if host.Engine == "" {
		host.Engine = currentContextAddress()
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
	case host.UsesSSH():
		sshOpts, err := sshClientOptions(host)
		if err != nil {
			return nil, err
		}
		opts = append(opts, sshOpts...)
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

// IsLocal reports whether the engine runs on this machine, in which case its ports and its disk can be
// examined directly.
func (c *Client) IsLocal() bool { return strings.HasPrefix(c.DaemonHost(), "unix://") }

// Ping returns an error if the engine does not respond.
func (c *Client) Ping(ctx context.Context) error {
	_, err := c.Client.Ping(ctx, client.PingOptions{})
	return err
}

// Info returns information about the engine and the machine that it runs on.
func (c *Client) Info(ctx context.Context) (system.Info, error) {
	result, err := c.Client.Info(ctx, client.InfoOptions{})
	return result.Info, err
}

// Group contains the clients for a stack's engines. There is one client for each host, or a single unnamed
// client if the stack has no hosts.
type Group []*Client

// ConnectHosts calls [Connect] for each host. The error lists every host that failed.
func ConnectHosts(hosts ...topology.Host) (Group, error) {
	group := make(Group, len(hosts))
	errs := make([]error, len(hosts))
	for i, host := range hosts {
		group[i], errs[i] = Connect(host)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return group, nil
}

// ConnectAll returns clients for the engines that Pulumi's Docker provider uses for a cluster. The setting
// function returns a setting of the provider, or an empty string if it is not set. For example,
// setting("host") returns docker:host. It refuses an engine on another machine that it would reach in
// plaintext, unless the cluster's settings allow that.
func ConnectAll(cluster *topology.Cluster, setting func(name string) string) (Group, error) {
	if err := CheckContext(setting("context"), setting("host"), cluster.HasHosts()); err != nil {
		return nil, err
	}
	hosts := cluster.Hosts
	if !cluster.HasHosts() {
		hosts = []topology.Host{{Engine: setting("host")}}
	}
	group, err := ConnectHosts(hosts...)
	if err != nil || cluster.PlaintextEngines {
		return group, err
	}
	for i, host := range hosts {
		if err := checkEncrypted(host, group[i].DaemonHost()); err != nil {
			return nil, errors.Join(err, group.Close())
		}
	}
	return group, nil
}

// On returns the client for a host. If the host is not in the group, for example because it is unreachable,
// On returns the group's first client instead. That client will not find any of the missing host's
// resources, because resource names are unique across the stack.
func (g Group) On(host string) *Client {
	return g[max(0, slices.IndexFunc(g, func(c *Client) bool { return c.Host == host }))]
}

// Close releases the connections to all engines.
func (g Group) Close() error {
	var errs []error
	for _, c := range g {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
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

// currentContextAddress returns the address of the engine in the current Docker context. It returns an
// empty string if that is the default engine, which Docker's libraries and Pulumi's provider use anyway.
var currentContextAddress = sync.OnceValue(func() string {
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

// CheckContext returns an error if a Docker context would make Pulumi change a different engine from the
// one that Warren inspects. That can happen in two ways. If a context is named in DOCKER_CONTEXT or
// docker:context, the Docker provider uses it instead of any configured address, even a host's. If a
// context was selected with `docker context use`, Warren follows it but the provider ignores it.
// contextSetting and hostSetting are the values of docker:context and docker:host. Neither applies if the
// stack has hosts.
func CheckContext(contextSetting, hostSetting string, hasHosts bool) error {
	name := os.Getenv("DOCKER_CONTEXT")
	unsetCommand := "unset DOCKER_CONTEXT"
	if contextSetting != "" && !hasHosts {
		name = contextSetting
		unsetCommand = "pulumi config rm docker:context"
	}
	if name == "" && hostSetting == "" && !hasHosts && currentContextAddress() != "" {
		return fmt.Errorf("your Docker context selects the engine at %s, but Pulumi would use a different "+
			"engine: run `export DOCKER_HOST=%[1]s`, or set docker:host", currentContextAddress())
	}
	if name == "" {
		return nil
	}

	nextStep := ""
	if !hasHosts {
		nextStep = fmt.Sprintf(". Then set docker:host to the address that `docker context inspect %s` shows", name)
	}
	return fmt.Errorf("the Docker provider would use the context %s, which Warren does not support: run `%s`%s",
		name, unsetCommand, nextStep)
}
