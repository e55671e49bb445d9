package migrate

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/engine"
	"warren/internal/rabbitmq"
	"warren/topology"
)

const (
	// caPath is where the stack's nodes store [Migration.CA], the old cluster's CA certificate. The path is on
	// the nodes' volumes, so the file survives a rolling restart.
	caPath = topology.DataPath + "/warren-migration-ca.pem"
	// dialTimeout is the timeout for a test connection to the old cluster.
	dialTimeout = 10 * time.Second
)

// AMQPAddresses returns the value for [Migration.AMQP]: the given AMQP URLs, each with an explicit port. If
// there are none, it derives them from the URLs of the old cluster's management API.
func AMQPAddresses(amqp, management []*url.URL) []*url.URL {
	if len(amqp) == 0 {
		for _, u := range management {
			scheme := strings.Replace(u.Scheme, "http", "amqp", 1)
			amqp = append(amqp, &url.URL{Scheme: scheme, Host: net.JoinHostPort(u.Hostname(), "")})
		}
	}
	defaultPorts := map[string]int{"amqp": topology.AMQPPort, "amqps": topology.AMQPTLSPort}
	for _, u := range amqp {
		u.Host = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), strconv.Itoa(defaultPorts[u.Scheme])))
	}
	return amqp
}

// password returns the password of the migration's user in the old cluster. It is derived from the stack's
// administrator password, so it is the same in every run.
func (m *Migration) password() string {
	mac := hmac.New(sha256.New, []byte(m.New.Outputs().Password))
	mac.Write([]byte(definitions.MigrationName))
	return hex.EncodeToString(mac.Sum(nil)[:20])
}

// redact hides the password of the migration's user in text.
func (m *Migration) redact(text string) string {
	return strings.ReplaceAll(text, m.password(), "xxxxx")
}

// oldURIs returns the URIs that a shovel uses to connect to a virtual host of the old cluster.
func (m *Migration) oldURIs(vhost string) []any {
	var uris []any
	for _, address := range m.AMQP {
		uri := *address
		uri.User = url.UserPassword(definitions.MigrationName, m.password())
		uri.Path = "/" + vhost
		uri.RawPath = "/" + url.PathEscape(vhost)
		defaults := map[string]string{"heartbeat": "10", "connection_timeout": "10000"}
		if uri.Scheme == "amqps" {
			defaults["verify"] = "verify_peer"
			defaults["cacertfile"] = "/etc/ssl/certs/ca-certificates.crt"
			if m.CA != "" {
				defaults["cacertfile"] = caPath
			}
		}
		query := address.Query()
		for key, value := range defaults {
			query.Set(key, cmp.Or(query.Get(key), value))
		}
		uri.RawQuery = strings.ReplaceAll(query.Encode(), "%2F", "/")
		uris = append(uris, uri.String())
	}
	return uris
}

// grantAccess gives the links (the shovels that move the messages) access to both clusters. It creates a
// dedicated user in the old cluster, so that the stack does not store the password of the old cluster's
// administrator. The impersonator tag lets the dedicated user forward messages whose user_id property names
// another user.
func (m *Migration) grantAccess(ctx context.Context) error {
	items := []definitions.Item{definitions.NewItem(definitions.User, map[string]any{
		"name": definitions.MigrationName, "tags": []any{"impersonator"},
		definitions.KeyPasswordHash:     definitions.HashPassword(m.password()),
		definitions.KeyHashingAlgorithm: definitions.HashingAlgorithms[0],
	})}
	for _, vhost := range m.Old.Actual.OfKind(definitions.VHost) {
		items = append(items, definitions.NewItem(definitions.Permission, map[string]any{
			"user": definitions.MigrationName, "vhost": vhost.Name, "configure": ".*", "write": ".*", "read": ".*",
		}))
	}
	if err := m.Old.Declare(ctx, items); err != nil {
		return fmt.Errorf("in the old cluster: %w", err)
	}
	if m.CA != "" {
		for _, node := range m.Stack.Nodes() {
			err := m.Stack.DockerOn(node.Host).CopyTo(ctx, node.Container, engine.File{Path: caPath, Content: m.CA})
			if err != nil {
				return fmt.Errorf("copying the old cluster's CA certificate to %s: %w", node.Name, err)
			}
		}
	}
	return m.New.GrantAdministrator(ctx)
}

// revokeAccess deletes the user that grantAccess created in the old cluster, and the CA certificate that it
// copied to the nodes. The stack's administrator keeps the permissions.
func (m *Migration) revokeAccess(ctx context.Context) error {
	if m.Old != nil {
		if err := m.Old.Delete(ctx, live.Path("users", definitions.MigrationName)); err != nil {
			return fmt.Errorf("in the old cluster: %w", err)
		}
	}
	for _, node := range m.Stack.Nodes() {
		// A node that is down keeps the certificate, which is not a secret.
		_, _ = m.Stack.Exec(ctx, node.Container, "rm", "-f", caPath)
	}
	return nil
}

// checkDistinct returns an error if the old cluster is the stack itself.
func (m *Migration) checkDistinct(ctx context.Context) error {
	const path = "global-parameters/internal_cluster_id"
	var oldID, newID struct{ Value string }
	if _, err := m.Old.Find(ctx, path, &oldID); err != nil {
		return err
	}
	if _, err := m.New.Find(ctx, path, &newID); err != nil {
		return err
	}
	if oldID.Value != "" && oldID == newID {
		return errors.New("--from is the address of the stack itself: specify the address of the old cluster")
	}
	return nil
}

// checkReachable returns an error unless a node of the stack can reach at least one of the old cluster's
// AMQP addresses.
func (m *Migration) checkReachable(ctx context.Context) error {
	var failures []string
	for _, address := range m.AMQP {
		if m.resolvesToStack(address.Hostname()) {
			return fmt.Errorf("from the stack's nodes, %s refers to the stack itself. Use --amqp to specify an "+
				"address at which their containers can reach the old cluster", address.Host)
		}
		if err := m.probeAMQP(ctx, address); err != nil {
			failures = append(failures, fmt.Sprintf("%s://%s: %v", address.Scheme, address.Host, err))
		}
	}
	if len(failures) < len(m.AMQP) {
		return nil
	}
	return refuse(m.New.Node().Name+" cannot reach the old cluster over AMQP. Use --amqp to specify an "+
		"address that its container can reach", failures...)
}

// resolvesToStack reports whether a host name refers to the stack itself when one of its nodes resolves it.
func (m *Migration) resolvesToStack(host string) bool {
	return host == "localhost" || net.ParseIP(host).IsLoopback() || host == topology.LoadBalancerHost ||
		slices.ContainsFunc(m.Stack.Nodes(), func(node topology.NodeOutput) bool { return node.Name == host })
}

// probeAMQP starts an AMQP handshake with an address, from inside the container of one of the stack's
// nodes.
func (m *Migration) probeAMQP(ctx context.Context, address *url.URL) error {
	node := m.New.Node()
	dial := func(ctx context.Context, _, hostPort string) (net.Conn, error) {
		conn, err := m.Stack.DockerOn(node.Host).Dial(ctx, node.Container, hostPort)
		if err != nil || address.Scheme != "amqps" {
			return conn, err
		}
		config := &tls.Config{
			ServerName:         cmp.Or(address.Query().Get("server_name_indication"), address.Hostname()),
			InsecureSkipVerify: address.Query().Get("verify") == "verify_none",
		}
		if m.CA != "" {
			config.RootCAs = x509.NewCertPool()
			config.RootCAs.AppendCertsFromPEM([]byte(m.CA))
		}
		return tls.Client(conn, config), nil
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return rabbitmq.CheckAMQP(ctx, dial, address.Host)
}
