package peer

import (
	"bytes"
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/sync/singleflight"

	"warren/topology"
)

// timeout bounds a question to a peer. It answers from memory.
const timeout = 3 * time.Second

// signature is the header with the proof that a message comes from somebody who has the cluster's Erlang
// cookie.
const signature = "Warren-Signature"

// Client asks other agents.
type Client struct {
	key  []byte
	http *http.Client
}

// NewClient returns a client for the agents of the cluster whose Erlang cookie is given. A nil dial
// connects to them by their host names.
func NewClient(
	cookie string, dial func(ctx context.Context, network, address string) (net.Conn, error),
) *Client {
	if dial == nil {
		dial = (&net.Dialer{Timeout: timeout}).DialContext
	}
	return &Client{key: key(cookie), http: &http.Client{
		Timeout:   timeout,
		Transport: &http.Transport{DialContext: dial, IdleConnTimeout: time.Minute},
	}}
}

// key is what agents sign messages with.
func key(cookie string) []byte {
	k, err := hkdf.Key(sha256.New, []byte(cookie), nil, "warren agents' messages", sha256.Size)
	if err != nil {
		panic("peer: " + err.Error()) // only if more bytes were asked for than HKDF has
	}
	return k
}

func sign(key, message []byte) string {
	mac := hmac.New(sha256.New, key)
	mac.Write(message)
	return hex.EncodeToString(mac.Sum(nil))
}

func url(host, path string) string {
	return "http://" + net.JoinHostPort(host, strconv.Itoa(topology.AgentPortOf(host))) + path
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

// MetricsOf answers with the metrics of the agent on a host, for those who do not reach that host.
// Callers share one request at a time.
func (c *Client) MetricsOf(host string) http.Handler {
	var asking singleflight.Group
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-r.Context().Done():
		case result := <-asking.DoChan(host, func() (any, error) {
			answer, err := c.get(context.WithoutCancel(r.Context()), host, metricsPath)
			if err != nil {
				return nil, err
			}
			defer answer.Close()
			return io.ReadAll(answer)
		}):
			if result.Err != nil {
				http.Error(w, result.Err.Error(), http.StatusBadGateway)
				return
			}
			w.Header().Set("Content-Type", metricsType)
			_, _ = w.Write(result.Val.([]byte)) // the caller has left
		}
	})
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

// How a destroy is announced and withdrawn. Agents of other versions know these texts, and other versions of
// the Pulumi program call the command `stays` to withdraw it, so that all of this stays as it is.
const (
	destroyPath      = "/farewell"
	announcesDestroy = "farewell to "
	withdrawsDestroy = "no farewell to "
)

// AnnounceDestroy tells the agent on a host that the whole stack is being destroyed.
func (c *Client) AnnounceDestroy(ctx context.Context, host string) error {
	return c.tell(ctx, host, announcesDestroy+host)
}

// WithdrawDestroy takes that back.
func (c *Client) WithdrawDestroy(ctx context.Context, host string) error {
	return c.tell(ctx, host, withdrawsDestroy+host)
}

func (c *Client) tell(ctx context.Context, host, text string) error {
	message := []byte(text)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url(host, destroyPath),
		bytes.NewReader(message))
	if err != nil {
		return err
	}
	request.Header.Set(signature, sign(c.key, message))
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		return fmt.Errorf("the agent on %s answers %s", host, response.Status)
	}
	return nil
}
