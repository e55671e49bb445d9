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

// Remote is a cluster of which only the management interface and an administrator are known.
type Remote struct {
	// URLs are addresses of the management interface, of which one must answer.
	URLs               []*url.URL
	Username, Password string
	// TLS is how to recognise the cluster. It may be nil.
	TLS *tls.Config
}

// Read asks the cluster what it has.
func (r Remote) Read(ctx context.Context) (*State, error) {
	if r.Username == definitions.MigrationName {
		return nil, errors.New("a migration makes a user " + r.Username + " for itself: name another in --from")
	}
	c := remote{outputs: topology.Outputs{Username: r.Username}}
	at := map[string]*url.URL{}
	for _, u := range r.URLs {
		at[u.Host] = u
		c.outputs.Nodes = append(c.outputs.Nodes, topology.NodeOutput{Name: u.Host, NodeName: "rabbit@" + u.Host})
	}
	c.client = rabbitmq.New(rabbitmq.Config{
		Username: r.Username, Password: r.Password, Timeout: changeTimeout, ListTimeout: listTimeout,
		Locate: func(host string, _ int) (string, bool, error) {
			return host + strings.TrimSuffix(at[host].EscapedPath(), "/"), at[host].Scheme == "https", nil
		},
		Transport: &http.Transport{
			TLSClientConfig: r.TLS, TLSHandshakeTimeout: dialTimeout, IdleConnTimeout: time.Second,
			DialContext: (&net.Dialer{Timeout: dialTimeout}).DialContext,
		},
	})
	s := &State{cluster: c}
	var user struct{ Tags any } // a list, or text with commas
	err := s.onAnyNode(ctx, c.outputs.Nodes, func() error { return s.Get(ctx, "whoami", &user) })
	tags := strings.FieldsFunc(fmt.Sprint(user.Tags),
		func(c rune) bool { return strings.ContainsRune("[], ", c) })
	var refused *rabbitmq.StatusError
	switch {
	case errors.As(err, &refused) && strings.Contains(refused.Reason, "management user"),
		err == nil && !slices.Contains(tags, "administrator"):
		return nil, fmt.Errorf("%s is no administrator of the old cluster: name a user with that tag in --from",
			r.Username)
	case rabbitmq.IsUnauthorized(err):
		return nil, fmt.Errorf("the old cluster refuses the name or the password of %s", r.Username)
	case err != nil:
		return nil, fmt.Errorf("no management interface answers at the address of --from. Check its scheme and "+
			"port, and with TLS --ca:\n%w", err)
	}
	if err := s.Refresh(ctx); err != nil {
		return nil, fmt.Errorf("read what the old cluster has: %w", err)
	}
	return s, nil
}

// dialTimeout bounds a connection to another cluster.
const dialTimeout = 10 * time.Second

// remote is the [Cluster] of a [Remote]. Its addresses are its nodes.
type remote struct {
	outputs topology.Outputs
	client  *rabbitmq.Client
}

func (r remote) Outputs() topology.Outputs  { return r.outputs }
func (r remote) RabbitMQ() *rabbitmq.Client { return r.client }

func (remote) DialAMQP(context.Context, string, amqp.Table) (*amqp.Connection, error) {
	return nil, errors.ErrUnsupported
}
