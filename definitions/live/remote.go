package live

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/definitions"
	"warren/internal/rabbitmq"
	"warren/topology"
)

// Remote describes a cluster that is not a Warren stack. It is accessed only through its management API,
// with the credentials of an administrator.
type Remote struct {
	// URLs are the addresses of the management API. At least one of them must respond.
	URLs               []*url.URL
	Username, Password string
	// TLS is used to verify the cluster's certificate. It may be nil.
	TLS *tls.Config
}

// ErrUnreachable means that no management API responds at any URL of a [Remote].
var ErrUnreachable = errors.New("no management API responds at the address in --from")

// Read reads the cluster's definitions. It first checks that the user is an administrator. The error
// messages are written for a migration, in which this cluster is "the old cluster" that --from names.
func (r Remote) Read(ctx context.Context) (*State, error) {
	if r.Username == definitions.MigrationName {
		return nil, errors.New("the user name " + r.Username +
			" is reserved for migrations: specify a different user in --from")
	}
	c := remoteCluster{outputs: topology.Outputs{Username: r.Username}}
	urlByHost := map[string]*url.URL{}
	for _, u := range r.URLs {
		urlByHost[u.Host] = u
		c.outputs.Nodes = append(c.outputs.Nodes, topology.NodeOutput{Name: u.Host, NodeName: "rabbit@" + u.Host})
	}
	c.client = rabbitmq.New(rabbitmq.Config{
		Username: r.Username, Password: r.Password, Timeout: changeTimeout, ListTimeout: listTimeout,
		// Locate returns the address of a node's management API, including any path prefix, and whether it uses
		// TLS.
		Locate: func(host string, _ int) (string, bool, error) {
			return host + strings.TrimSuffix(urlByHost[host].EscapedPath(), "/"), urlByHost[host].Scheme == "https",
				nil
		},
		Transport: &http.Transport{
			TLSClientConfig: r.TLS, TLSHandshakeTimeout: dialTimeout, IdleConnTimeout: time.Second,
			DialContext: (&net.Dialer{Timeout: dialTimeout}).DialContext,
		},
	})
	s := &State{cluster: c}
	var user struct{ Tags any } // Tags is a list or a comma-separated string.
	err := s.onAnyNode(ctx, c.outputs.Nodes, func() error { return s.Get(ctx, "whoami", &user) })
	// Split the printed tags, which look like either "[a b]" or "a,b".
	tags := strings.FieldsFunc(fmt.Sprint(user.Tags),
		func(c rune) bool { return strings.ContainsRune("[], ", c) })
	var statusErr *rabbitmq.StatusError
	var certificateErr *tls.CertificateVerificationError
	switch {
	case errors.As(err, &statusErr) && strings.Contains(statusErr.Reason, "management user"),
		err == nil && !slices.Contains(tags, "administrator"):
		return nil, fmt.Errorf("%s is not an administrator of the old cluster: specify a user with the "+
			"administrator tag in --from",
			r.Username)
	case rabbitmq.IsUnauthorized(err):
		return nil, fmt.Errorf("the old cluster rejected the user name or password of %s", r.Username)
	case errors.As(err, &certificateErr):
		return nil, fmt.Errorf("the old cluster's certificate cannot be verified. Check --from and --ca:\n%w", err)
	case err != nil:
		return nil, fmt.Errorf("%w. Check the scheme and the port, and check --ca if you use TLS:\n%w",
			ErrUnreachable, err)
	}
	if err := s.Refresh(ctx); err != nil {
		return nil, fmt.Errorf("reading the old cluster's definitions: %w", err)
	}
	return s, nil
}

// dialTimeout is the timeout for connecting to a remote cluster.
const dialTimeout = 10 * time.Second

// remoteCluster implements [Cluster] for a [Remote]. It treats each URL as a node.
type remoteCluster struct {
	outputs topology.Outputs
	client  *rabbitmq.Client
}

func (r remoteCluster) Outputs() topology.Outputs  { return r.outputs }
func (r remoteCluster) RabbitMQ() *rabbitmq.Client { return r.client }

func (remoteCluster) DialAMQP(context.Context, string, amqp.Table) (*amqp.Connection, error) {
	return nil, errors.ErrUnsupported
}
