package rabbitmq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/singleflight"

	"warren/topology"
)

const (
	// requestTimeout bounds one request to a node that may be frozen.
	requestTimeout = 30 * time.Second
	// listTimeout bounds a list of all queues. 10,000 take RabbitMQ 4.3 about a second; the bound is for many
	// more, and for a machine that is many times slower.
	listTimeout = 2 * time.Minute
	// dialTimeout bounds the attempt to connect. Within a stack's network an answer, or a refusal, takes
	// milliseconds.
	dialTimeout = 5 * time.Second
	// bodyLimit is how much of the answer to a failed request is read; an error shows the first shownBytes.
	bodyLimit, shownBytes = 64 << 10, 400
)

// ErrUnauthorized is the error of requests that a node refuses because it does not accept the agent's user.
var ErrUnauthorized = errors.New("the node refuses the agent's user")

// StatusError is an answer other than success.
type StatusError struct {
	Node, Request string
	Status        int
	Body          string
}

// Error names the request and the answer. Neither has a secret.
func (e *StatusError) Error() string {
	return fmt.Sprintf("%s: %s answered %d: %s", e.Request, e.Node, e.Status,
		e.Body[:min(len(e.Body), shownBytes)])
}

// Is tells whether a refused request failed because it had no valid credentials.
func (e *StatusError) Is(target error) bool {
	return target == ErrUnauthorized && e.Status == http.StatusUnauthorized
}

// IsNotFound tells whether something does not exist on the node that was asked.
func IsNotFound(err error) bool {
	var status *StatusError
	return errors.As(err, &status) && status.Status == http.StatusNotFound
}

// Dialer connects to an address.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// Client talks to the nodes of a cluster. It is safe for concurrent use.
type Client struct {
	password string
	http     *http.Client
	dial     Dialer
	tools    Tools
	// reachPath and authorityPath are the files that say how to reach nodes on other hosts, and how to recognise
	// them.
	reachPath, authorityPath string

	// restoring has the nodes whose agent's user is being restored.
	restoring singleflight.Group
}

// New returns a client for the cluster whose Erlang cookie is given. A nil dialer connects to the nodes by
// their host names. The tools restore the agent's user when a node does not know it.
func New(cookie string, tools Tools, dial Dialer) *Client {
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	c := &Client{
		password:  topology.Secrets{ErlangCookie: cookie}.AgentPassword(),
		dial:      dial,
		tools:     tools,
		reachPath: topology.ReachPath, authorityPath: topology.AuthorityPath,
	}
	c.http = &http.Client{
		Transport: &http.Transport{DialContext: dial, DialTLSContext: c.dialTLS, MaxIdleConnsPerHost: concurrency,
			IdleConnTimeout: time.Minute},
	}
	return c
}

func address(node string, port int) string {
	return net.JoinHostPort(topology.HostOfNode(node), strconv.Itoa(port))
}

// get asks a node's management API and decodes the answer.
func (c *Client) get(ctx context.Context, node, path string, answer any) error {
	return c.do(ctx, http.MethodGet, node, path, nil, answer)
}

// do makes one request, which may take as long as requestTimeout.
func (c *Client) do(ctx context.Context, method, node, path string, body, answer any) error {
	return c.doWithin(ctx, requestTimeout, method, node, path, body, answer)
}

// doWithin makes one request. If the node does not accept the agent's user, doWithin restores the user and
// repeats the request once.
func (c *Client) doWithin(
	ctx context.Context, limit time.Duration, method, node, path string, body, answer any,
) error {
	err := c.try(ctx, limit, method, node, path, body, answer)
	if !errors.Is(err, ErrUnauthorized) {
		return err
	}
	if restored := c.restoreUser(ctx, node); restored != nil {
		return errors.Join(err, restored)
	}
	return c.try(ctx, limit, method, node, path, body, answer)
}

func (c *Client) try(
	ctx context.Context, limit time.Duration, method, node, path string, body, answer any,
) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var content io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return fmt.Errorf("%s %s: %w", method, path, err)
		}
		content = bytes.NewReader(text)
	}
	base, err := c.baseURL(topology.HostOfNode(node), topology.ManagementPort)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, method, base+path, content)
	if err != nil {
		return err
	}
	request.SetBasicAuth(topology.AgentUsername, c.password)
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		text, _ := io.ReadAll(io.LimitReader(response.Body, bodyLimit))
		return &StatusError{
			Node: node, Request: method + " " + path, Status: response.StatusCode,
			Body: strings.TrimSpace(string(text)),
		}
	}
	if answer == nil {
		_, err = io.Copy(io.Discard, response.Body)
		return err
	}
	if err := json.NewDecoder(response.Body).Decode(answer); err != nil {
		return fmt.Errorf("%s %s of %s: %w", method, path, node, err)
	}
	return nil
}

// segment escapes a name for a path.
func segment(name string) string { return url.PathEscape(name) }
