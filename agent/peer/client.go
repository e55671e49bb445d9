package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"warren/topology"
)

// timeout bounds a question to a peer. It answers from memory.
const timeout = 3 * time.Second

// Client asks other agents.
type Client struct {
	http *http.Client
}

// NewClient returns a client for the agents of a cluster. A nil dial connects to them by their host names.
func NewClient(dial func(ctx context.Context, network, address string) (net.Conn, error)) *Client {
	if dial == nil {
		dial = (&net.Dialer{Timeout: timeout}).DialContext
	}
	return &Client{http: &http.Client{
		Timeout:   timeout,
		Transport: &http.Transport{DialContext: dial, IdleConnTimeout: time.Minute},
	}}
}

func url(host, path string) string {
	return "http://" + net.JoinHostPort(host, strconv.Itoa(topology.AgentPort)) + path
}

// Status asks the agent on a host how it stands.
func (c *Client) Status(ctx context.Context, host string) (Status, error) {
	var status Status
	answer, err := c.get(ctx, host, "/status")
	if err != nil {
		return status, err
	}
	defer answer.Close()
	return status, json.NewDecoder(answer).Decode(&status)
}

// get asks the agent on a host. The caller closes the answer.
func (c *Client) get(ctx context.Context, host, path string) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url(host, path), nil)
	if err != nil {
		return nil, err
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, fmt.Errorf("the agent on %s answers %s", host, response.Status)
	}
	return response.Body, nil
}
