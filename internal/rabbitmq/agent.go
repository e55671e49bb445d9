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
	// agentTimeout bounds an agent's request.
	agentTimeout = 30 * time.Second
	// agentListTimeout bounds its list of all queues. 10,000 take RabbitMQ 4.3 about a second; the bound is for
	// many more, and for a machine that is many times slower.
	agentListTimeout = 2 * time.Minute
	// dialTimeout bounds the attempt to connect. Within a stack's network an answer, or a refusal, takes
	// milliseconds.
	dialTimeout = 5 * time.Second
)

// Dialer connects to an address.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// ForAgent returns the client of an agent in the cluster whose Erlang cookie is given. A nil dialer connects
// to the nodes by their host names. The tools restore the agent's user when a node does not know it.
func ForAgent(cookie string, tools Tools, dial Dialer) *Client {
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	return network{dial, topology.ReachPath, topology.AuthorityPath}.client(cookie, tools)
}

// network is how an agent reaches the nodes. Its files say where those on other hosts are, and how to
// recognise them. They may change while the agent runs.
type network struct {
	dial                     Dialer
	reachPath, authorityPath string
}

func (n network) client(cookie string, tools Tools) *Client {
	return New(Config{
		Username: topology.AgentUsername, Password: topology.Secrets{ErlangCookie: cookie}.AgentPassword(),
		Locate: n.locate, Tools: tools, Timeout: agentTimeout, ListTimeout: agentListTimeout,
		Transport: &http.Transport{
			DialContext: n.dial, DialTLSContext: n.dialTLS,
			MaxIdleConnsPerHost: Concurrency, IdleConnTimeout: time.Minute,
		},
	})
}

// reach reads how nodes are reached.
func (n network) reach() (topology.Reach, error) {
	var r topology.Reach
	text, err := os.ReadFile(n.reachPath)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil // there are no other hosts, or no TLS
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return r, fmt.Errorf("how to reach nodes on other hosts: %w", err)
	}
	return r, nil
}

// locate returns where a port in the container with a host name is reached, and whether over TLS.
func (n network) locate(host string, port int) (address string, overTLS bool, err error) {
	r, err := n.reach()
	if err != nil {
		return "", false, err
	}
	port, overTLS = r.Port(host, port)
	return net.JoinHostPort(host, strconv.Itoa(port)), overTLS, nil
}

// dialTLS connects to a node on another host. Nothing is said to one that has no certificate of the authority
// for its name.
func (n network) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	r, err := n.reach()
	if err != nil {
		return nil, err
	}
	authority, err := os.ReadFile(n.authorityPath)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: r.ServerName, MinVersion: tls.VersionTLS12}
	if !config.RootCAs.AppendCertsFromPEM(authority) {
		return nil, fmt.Errorf("%s has no certificate", n.authorityPath)
	}
	conn, err := n.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if config.ServerName == "" {
		config.ServerName, _, err = net.SplitHostPort(conn.RemoteAddr().String())
	}
	session := tls.Client(conn, config)
	if err == nil {
		err = session.HandshakeContext(ctx)
	}
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("a TLS handshake with %s: %w", address, err)
	}
	return session, nil
}

// authorized calls request. If the node refuses the agent's user, it restores the user and calls it again.
func (c *Client) authorized(ctx context.Context, node string, request func() error) error {
	err := request()
	if !IsUnauthorized(err) || c.config.Username != topology.AgentUsername {
		return err
	}
	if failure := c.restoreUser(ctx, node); failure != nil {
		return errors.Join(err, failure)
	}
	return request()
}

// restoreUser creates the agent's user again, with its password and permissions. The command-line tools need
// only the Erlang cookie for that. It is called when a node refuses the user, because somebody has deleted or
// changed it. If ctx ends first, the user is still restored, and the next caller finds it.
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

func (c *Client) createUser(ctx context.Context, node string) error {
	if c.accepted(ctx, node) {
		return nil // another request was refused at the same time, and has restored it
	}
	// The password goes to the tool's standard input: an argument would show in the list of processes.
	_, err := c.config.Tools.Run(ctx,
		Command{Tool: CTL, Node: node, Args: []string{"add_user", topology.AgentUsername},
			Input: c.config.Password})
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

// accepted reports whether a node accepts the client's user.
func (c *Client) accepted(ctx context.Context, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.config.Timeout)
	defer cancel()
	response, err := c.roundTrip(ctx, node, http.MethodGet, "whoami", nil)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// everything is the permission for all names.
const everything = ".*"

// GrantPermissions gives the agent all permissions in every virtual host. Without permissions in a virtual
// host, RabbitMQ lists none of its queues, not even to an administrator.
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
		switch {
		case slices.ContainsFunc(granted, func(p rabbithole.PermissionInfo) bool {
			return p.Vhost == vhost.Name && p.Configure == everything && p.Write == everything && p.Read == everything
		}):
		case HasNoPath(vhost.Name):
			_, err = c.config.Tools.Run(ctx, Command{Tool: CTL, Node: node, Args: []string{
				"set_permissions", "--vhost", vhost.Name, topology.AgentUsername, everything, everything, everything,
			}})
		default:
			_, err = api.UpdatePermissionsIn(vhost.Name, topology.AgentUsername,
				rabbithole.Permissions{Configure: everything, Write: everything, Read: everything})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
