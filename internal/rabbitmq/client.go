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

// Config specifies how a client connects to the nodes of a cluster.
type Config struct {
	Username, Password string
	// Locate returns the address at which a container's port can be reached, and whether it requires TLS. The
	// container is identified by its host name.
	Locate    func(host string, port int) (address string, overTLS bool, err error)
	Transport *http.Transport
	// Tools runs RabbitMQ's command-line tools, for the operations that the management API does not offer.
	// If it is nil, those operations return an error.
	Tools Tools
	// Timeout limits an ordinary request, in case the node is frozen. ListTimeout limits a request for the
	// list of all queues.
	Timeout, ListTimeout time.Duration
}

// Client queries and changes the nodes of a cluster. Its methods identify a node by its Erlang name. It is
// safe for concurrent use.
type Client struct {
	config Config
	// restoring ensures that only one call at a time recreates the agent's RabbitMQ user on each node. The
	// client recreates that user when a node rejects its credentials; see [Client.withUserRestore].
	restoring singleflight.Group
}

// New returns a client with the given configuration.
func New(config Config) *Client {
	if config.Tools == nil {
		config.Tools = noTools{}
	}
	return &Client{config: config}
}

// StatusError is an unsuccessful response from the management API. It contains no secrets.
type StatusError struct {
	// Method and Path identify the request. Path is relative to /api/.
	Method, Path string
	// Code is the HTTP status code, and Reason is the node's explanation.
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

// IsNotFound reports whether err means that the requested object does not exist.
func IsNotFound(err error) bool { return StatusCode(err) == http.StatusNotFound }

// IsUnauthorized reports whether err means that the node rejected the client's credentials.
func IsUnauthorized(err error) bool { return StatusCode(err) == http.StatusUnauthorized }

// Request is a serializable management API request, to be sent by another process. Path is relative to
// /api/.
type Request struct {
	Method, Path string
	Body         json.RawMessage
}

// Get sends GET /api/{path} to a node, and decodes the JSON response into result.
func (c *Client) Get(ctx context.Context, node, path string, result any) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodGet, path, nil, result)
}

// Do sends a request for /api/{path} to a node. It encodes body as JSON and decodes the response into
// result; either may be nil. An unsuccessful response is returned as a [StatusError].
func (c *Client) Do(
	ctx context.Context, node string, timeout time.Duration, method, path string, body, result any,
) (err error) {
	var content []byte
	if body != nil {
		if content, err = json.Marshal(body); err != nil {
			return requestError(method, path, err)
		}
	}
	return c.withUserRestore(ctx, node, func() error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		response, err := c.roundTrip(ctx, node, method, path, content)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode/100 != 2 {
			return newStatusError(method, path, response)
		}
		if result != nil {
			if err := json.NewDecoder(response.Body).Decode(result); err != nil {
				return requestError(method, path, err)
			}
		}
		// Read the rest of the response so that the connection can be reused.
		_, _ = io.Copy(io.Discard, response.Body)
		return nil
	})
}

// API returns a rabbit-hole client for a node. Its requests are cancelled when ctx is done, even though
// rabbit-hole itself does not support contexts.
func (c *Client) API(ctx context.Context, node string) *rabbithole.Client {
	api := &rabbithole.Client{Endpoint: "http://" + topology.HostOfNode(node)}
	api.SetTimeout(c.config.Timeout)
	api.SetTransport(apiTransport{ctx, c, node})
	return api
}

// apiTransport sends rabbit-hole's requests through a [Client]. It buffers each response, so callers do not
// have to close the responses that rabbit-hole returns.
type apiTransport struct {
	ctx    context.Context
	client *Client
	node   string
}

func (t apiTransport) RoundTrip(request *http.Request) (response *http.Response, err error) {
	// The request's context carries the timeout that [Client.API] set, and t.ctx is the context of API's
	// caller. Cancel the request when either of them is done.
	ctx, cancel := context.WithCancelCause(request.Context())
	defer cancel(nil)
	stop := context.AfterFunc(t.ctx, func() { cancel(context.Cause(t.ctx)) })
	defer stop()

	var content []byte
	if request.Body != nil {
		defer request.Body.Close()
		if content, err = io.ReadAll(request.Body); err != nil {
			return nil, err
		}
	}
	path := strings.TrimPrefix(request.URL.RequestURI(), "/api/")
	err = t.client.withUserRestore(ctx, t.node, func() error {
		response, err = t.client.roundTrip(ctx, t.node, request.Method, path, content)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode == http.StatusUnauthorized { // rabbit-hole would turn this into an untyped error.
			return newStatusError(request.Method, path, response)
		}
		body, err := io.ReadAll(response.Body)
		response.Body = io.NopCloser(bytes.NewReader(body))
		return err
	})
	if err != nil {
		return nil, err
	}
	return response, nil
}

// roundTrip sends one request to a node's management API. The caller must close the response body.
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

// newRequest returns an HTTP request for a port of a node.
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

// requestError adds the method and the path of a request to err. It omits the query string.
func requestError(method, path string, err error) error {
	path, _, _ = strings.Cut(path, "?")
	return fmt.Errorf("%s /api/%s: %w", method, path, err)
}

// newStatusError converts an unsuccessful response to a [StatusError]. If the body gives no reason, the
// standard text of the HTTP status is used.
func newStatusError(method, path string, response *http.Response) error {
	const limit = 64 << 10
	body := struct{ Reason any }{http.StatusText(response.StatusCode)}
	_ = json.NewDecoder(io.LimitReader(response.Body, limit)).Decode(&body) // Not every response is JSON.
	path, _, _ = strings.Cut(path, "?")
	return &StatusError{method, path, response.StatusCode, fmt.Sprint(body.Reason)}
}
