package rabbitmq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"
	"golang.org/x/sync/singleflight"

	"warren/topology"
)

// Config says how a client reaches the nodes of a cluster.
type Config struct {
	Username, Password string
	// Locate returns where a port of the container with a host name is reached, and whether over TLS.
	Locate    func(host string, port int) (address string, overTLS bool, err error)
	Transport *http.Transport
	Tools     Tools
	// Timeout bounds a request to a node that may be frozen, and ListTimeout a list of all queues.
	Timeout, ListTimeout time.Duration
}

// Client talks to the nodes of a cluster, which its methods take by their Erlang names. It is safe for
// concurrent use.
type Client struct {
	config Config
	// restoring has the nodes on which the agent's user is being restored.
	restoring singleflight.Group
}

// New returns a client.
func New(config Config) *Client { return &Client{config: config} }

// StatusError is an answer of the management API other than success. It has no secret.
type StatusError struct {
	// Method and Path are what was asked for, below /api/.
	Method, Path string
	// Code is the HTTP status code, Reason what the node says about it.
	Code   int
	Reason string
}

func (e *StatusError) Error() string {
	return fmt.Sprintf("%s /api/%s: %d: %s", e.Method, e.Path, e.Code, e.Reason)
}

// StatusCode returns the HTTP status code of a [StatusError], and 0 for any other error.
func StatusCode(err error) int {
	var status *StatusError
	if errors.As(err, &status) {
		return status.Code
	}
	return 0
}

// IsNotFound reports whether something does not exist on the node that was asked.
func IsNotFound(err error) bool { return StatusCode(err) == http.StatusNotFound }

// IsUnauthorized reports whether a node has refused the client's user.
func IsUnauthorized(err error) bool { return StatusCode(err) == http.StatusUnauthorized }

// Request is a call of the management API that is made elsewhere, with a path below /api/.
type Request struct {
	Method, Path string
	Body         json.RawMessage
}

// Get decodes what a node answers to GET /api/{path}.
func (c *Client) Get(ctx context.Context, node, path string, answer any) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodGet, path, nil, answer)
}

// Do makes a request for /api/{path}. A body that is not nil is sent as JSON, and an answer that is not nil
// is decoded. Another answer than success is a [StatusError].
func (c *Client) Do(
	ctx context.Context, node string, timeout time.Duration, method, path string, body, answer any,
) (err error) {
	var content []byte
	if body != nil {
		if content, err = json.Marshal(body); err != nil {
			return requestError(method, path, err)
		}
	}
	return c.authorized(ctx, node, func() error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		response, err := c.roundTrip(ctx, node, method, path, content)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode/100 != 2 {
			return statusError(method, path, response)
		}
		if answer != nil {
			if err := json.NewDecoder(response.Body).Decode(answer); err != nil {
				return requestError(method, path, err)
			}
		}
		// What is left of the answer would keep the connection from being used again.
		_, _ = io.Copy(io.Discard, response.Body)
		return nil
	})
}

// API returns rabbit-hole's client for a node. It knows no contexts; its requests end with ctx all the same.
func (c *Client) API(ctx context.Context, node string) *rabbithole.Client {
	api := &rabbithole.Client{Endpoint: "http://" + topology.HostOfNode(node)}
	api.SetTimeout(c.config.Timeout)
	api.SetTransport(apiTransport{ctx, c, node})
	return api
}

// apiTransport makes rabbit-hole's requests as the client makes its own. It reads each answer in full, so
// that nobody has to close the responses which rabbit-hole returns.
type apiTransport struct {
	ctx    context.Context
	client *Client
	node   string
}

func (t apiTransport) RoundTrip(request *http.Request) (response *http.Response, err error) {
	// http.Client has put its own deadline into the request's context; keep the earlier end of the two.
	ctx, cancel := context.WithCancelCause(request.Context())
	defer cancel(nil)
	defer context.AfterFunc(t.ctx, func() { cancel(context.Cause(t.ctx)) })()
	var content []byte
	if request.Body != nil {
		defer request.Body.Close()
		if content, err = io.ReadAll(request.Body); err != nil {
			return nil, err
		}
	}
	path := strings.TrimPrefix(request.URL.RequestURI(), "/api/")
	err = t.client.authorized(ctx, t.node, func() error {
		response, err = t.client.roundTrip(ctx, t.node, request.Method, path, content)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode == http.StatusUnauthorized { // of which rabbit-hole makes a mere text
			return statusError(request.Method, path, response)
		}
		answer, err := io.ReadAll(response.Body)
		response.Body = io.NopCloser(bytes.NewReader(answer))
		return err
	})
	if err != nil {
		return nil, err
	}
	return response, nil
}

// roundTrip makes one request of a node's management API. The caller closes the response.
func (c *Client) roundTrip(
	ctx context.Context, node, method, path string, body []byte,
) (*http.Response, error) {
	request, err := c.newRequest(ctx, node, topology.ManagementPort, method, "/api/"+path, body)
	if err != nil {
		return nil, requestError(method, path, err)
	}
	request.Header.Set("Content-Type", "application/json")
	request.SetBasicAuth(c.config.Username, c.config.Password)
	response, err := c.config.Transport.RoundTrip(request)
	if err != nil {
		return nil, requestError(method, path, err)
	}
	return response, nil
}

// newRequest returns a request for a port of a node.
func (c *Client) newRequest(
	ctx context.Context, node string, port int, method, path string, body []byte,
) (*http.Request, error) {
	address, overTLS, err := c.config.Locate(topology.HostOfNode(node), port)
	if err != nil {
		return nil, err
	}
	scheme := "http://"
	if overTLS {
		scheme = "https://"
	}
	return http.NewRequestWithContext(ctx, method, scheme+address+path, bytes.NewReader(body))
}

func requestError(method, path string, err error) error {
	path, _, _ = strings.Cut(path, "?")
	return fmt.Errorf("%s /api/%s: %w", method, path, err)
}

func statusError(method, path string, response *http.Response) error {
	const limit = 64 << 10
	answer := struct{ Reason any }{http.StatusText(response.StatusCode)}
	_ = json.NewDecoder(io.LimitReader(response.Body, limit)).Decode(&answer) // not every answer is JSON
	path, _, _ = strings.Cut(path, "?")
	return &StatusError{method, path, response.StatusCode, fmt.Sprint(answer.Reason)}
}
