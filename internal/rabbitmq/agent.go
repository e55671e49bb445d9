package rabbitmq

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/topology"
)

const (
	// agentTimeout limits the requests of an agent, which is Warren's process inside a container.
	agentTimeout = 30 * time.Second
	// agentListTimeout limits an agent's request for the list of all queues. RabbitMQ 4.3 lists 10,000 queues
	// in about a second. The limit allows for many more queues and a much slower machine.
	agentListTimeout = 2 * time.Minute
	// dialTimeout limits a connection attempt. Inside a stack's network, a connection is accepted or refused
	// within milliseconds.
	dialTimeout = 5 * time.Second
)

// Dialer connects to an address.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// ForAgent returns a client that logs in as the agent's user, whose password is derived from the Erlang
// cookie. If dial is nil, the client connects to the nodes by host name. If a node rejects the agent's
// user, the client recreates the user with the given command-line tools.
func ForAgent(cookie string, tools Tools, dial Dialer) *Client {
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	return agentNetwork{dial, topology.ReachPath, topology.AuthorityPath}.client(cookie, tools)
}

// agentNetwork connects an agent to the nodes. The file at reachPath describes how to reach nodes on other
// hosts, and the file at caPath contains the CA that verifies them. Both can change while the agent is
// running.
type agentNetwork struct {
	dial              Dialer
	reachPath, caPath string
}

func (n agentNetwork) client(cookie string, tools Tools) *Client {
	return New(Config{
		Username: topology.AgentUsername, Password: topology.Secrets{ErlangCookie: cookie}.AgentPassword(),
		Locate: n.locate, Tools: tools,
		Timeout: agentTimeout, ListTimeout: agentListTimeout,
		Transport: &http.Transport{
			DialContext: n.dial, DialTLSContext: n.dialTLS,
			MaxIdleConnsPerHost: Concurrency, IdleConnTimeout: time.Minute,
		},
	})
}

// readReach reads the file that describes how to reach the nodes.
func (n agentNetwork) readReach() (topology.Reach, error) {
	var r topology.Reach
	text, err := os.ReadFile(n.reachPath)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil // The stack has a single host, or does not use TLS.
	}
	if err != nil {
		return r, fmt.Errorf("reading how to reach nodes on other hosts: %w", err)
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, fmt.Errorf("parsing how to reach nodes on other hosts: %w", err)
	}
	return r, nil
}

// locate returns the address at which a container's port can be reached, and whether it requires TLS.
func (n agentNetwork) locate(host string, port int) (address string, overTLS bool, err error) {
	r, err := n.readReach()
	if err != nil {
		return "", false, err
	}
	port, overTLS = r.Port(host, port)
	return net.JoinHostPort(host, strconv.Itoa(port)), overTLS, nil
}

// dialTLS connects to a node on another host. It fails before sending any data unless the node presents a
// certificate for its name from the stack's CA.
func (n agentNetwork) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	r, err := n.readReach()
	if err != nil {
		return nil, err
	}
	caPEM, err := os.ReadFile(n.caPath)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: r.ServerName, MinVersion: tls.VersionTLS12}
	if !config.RootCAs.AppendCertsFromPEM(caPEM) {
		return nil, fmt.Errorf("%s contains no certificate", n.caPath)
	}

	conn, err := n.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if config.ServerName == "" {
		config.ServerName, _, err = net.SplitHostPort(conn.RemoteAddr().String())
		if err != nil {
			_ = conn.Close()
			return nil, fmt.Errorf("determining the TLS server name of %s: %w", address, err)
		}
	}
	session := tls.Client(conn, config)
	if err := session.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("TLS handshake with %s: %w", address, err)
	}
	return session, nil
}

// withUserRestore calls request. If the node rejects the agent's user, it restores the user and retries
// once.
func (c *Client) withUserRestore(ctx context.Context, node string, request func() error) error {
	err := request()
	if !IsUnauthorized(err) || c.config.Username != topology.AgentUsername {
		return err
	}
	if restoreErr := c.restoreUser(ctx, node); restoreErr != nil {
		return errors.Join(err, restoreErr)
	}
	return request()
}

// restoreUser recreates the agent's user after it has been deleted or changed. It uses the command-line
// tools, which only need the Erlang cookie. If ctx is done first, the restore continues in the background
// for the benefit of the next caller.
func (c *Client) restoreUser(ctx context.Context, node string) error {
	restored := c.restoring.DoChan(node, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), toolTimeout)
		defer cancel()
		return nil, c.createUser(ctx, node)
	})
	select {
	case result := <-restored:
		return result.Err
	case <-ctx.Done():
		return fmt.Errorf("restoring the user %s: %w", topology.AgentUsername, ctx.Err())
	}
}

// createUser creates the agent's user, or resets its password if the user exists, and then sets its tags.
func (c *Client) createUser(ctx context.Context, node string) error {
	if c.canLogIn(ctx, node) {
		return nil // A concurrent request has already restored the user.
	}
	// Pass the password on standard input, because an argument would be visible in the process list.
	_, err := c.config.Tools.Run(ctx,
		Command{Tool: CTL, Node: node, Args: []string{"add_user", topology.AgentUsername},
			Input: c.config.Password})
	// If add_user has failed, the user may already exist with another password.
	if err != nil {
		_, err = c.config.Tools.Run(ctx, Command{
			Tool: CTL, Node: node, Args: []string{"change_password", topology.AgentUsername}, Input: c.config.Password,
		})
	}
	if err != nil {
		return fmt.Errorf("restoring the user %s: %w", topology.AgentUsername, err)
	}
	_, err = c.config.Tools.Run(ctx, Command{
		Tool: CTL, Node: node,
		Args: []string{"set_user_tags", topology.AgentUsername, "administrator", topology.ManagedTag},
	})
	if err != nil {
		return fmt.Errorf("restoring the tags of the user %s: %w", topology.AgentUsername, err)
	}
	return nil
}

// canLogIn reports whether a node accepts the client's credentials.
func (c *Client) canLogIn(ctx context.Context, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()
	response, err := c.roundTrip(ctx, node, http.MethodGet, "whoami", nil)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// matchAll is the permission pattern that matches every name.
const matchAll = ".*"

// GrantPermissions gives the agent's user full permissions in every virtual host. RabbitMQ does not list
// the queues of a virtual host to a user without permissions in it, even if the user is an administrator.
func (c *Client) GrantPermissions(ctx context.Context, node string) error {
	var vhosts []struct{ Name string }
	if err := c.Get(ctx, node, "vhosts?disable_stats=true&columns=name", &vhosts); err != nil {
		return err
	}
	api := c.API(ctx, node)
	granted, err := api.ListPermissionsOf(topology.AgentUsername)
	if err != nil {
		return err
	}
	for _, vhost := range vhosts {
		isGranted := slices.ContainsFunc(granted, func(p rabbithole.PermissionInfo) bool {
			return p.Vhost == vhost.Name && p.Configure == matchAll && p.Write == matchAll && p.Read == matchAll
		})
		switch {
		case isGranted:
			continue
		case IsUnaddressable(vhost.Name):
			// The name cannot appear in a URL of the management API, so use rabbitmqctl.
			_, err = c.config.Tools.Run(ctx, Command{Tool: CTL, Node: node, Args: []string{
				"set_permissions", "--vhost", vhost.Name, topology.AgentUsername, matchAll, matchAll, matchAll,
			}})
		default:
			_, err = api.UpdatePermissionsIn(vhost.Name, topology.AgentUsername,
				rabbithole.Permissions{Configure: matchAll, Write: matchAll, Read: matchAll})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
