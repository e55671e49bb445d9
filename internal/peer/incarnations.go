package peer

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"

	"warren/topology"
)

// IncarnationsPath is the URL path at which an agent receives the [Incarnations] of another agent in
// IncarnationsHeader, and responds with its own in the same header.
const (
	IncarnationsPath   = "/incarnations"
	IncarnationsHeader = "Warren-Incarnations"
)

// Incarnations maps the name of each node to its latest known incarnation. A node gets a higher incarnation
// whenever it starts with new data, such as on the replacement of its host.
type Incarnations map[string]int64

// Sign returns the incarnations in the form that [ParseIncarnations] accepts. They are signed with the Erlang
// cookie, because they can stop a node, and the agent's port requires no credentials.
func (i Incarnations) Sign(cookie string) string {
	text, _ := json.Marshal(i) // A map of numbers can always be encoded.
	return signature(string(text), cookie) + " " + string(text)
}

func signature(text, cookie string) string {
	mac := hmac.New(sha256.New, []byte(cookie))
	mac.Write([]byte(IncarnationsHeader + text))
	return hex.EncodeToString(mac.Sum(nil))
}

// ParseIncarnations decodes incarnations, and fails unless they were signed with the given Erlang cookie.
func ParseIncarnations(signed, cookie string) (Incarnations, error) {
	claimed, text, _ := strings.Cut(signed, " ")
	if !hmac.Equal([]byte(claimed), []byte(signature(text, cookie))) {
		return nil, errors.New("the incarnations were not signed with this stack's Erlang cookie")
	}
	var incarnations Incarnations
	if err := json.Unmarshal([]byte(text), &incarnations); err != nil {
		return nil, err
	}
	return incarnations, nil
}

// ExchangeIncarnations sends incarnations to the agent at host, and returns those that it knows.
func (c *Client) ExchangeIncarnations(
	ctx context.Context, host, cookie string, known Incarnations,
) (Incarnations, error) {
	url := "http://" + net.JoinHostPort(host, strconv.Itoa(topology.AgentPort)) + IncarnationsPath
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set(IncarnationsHeader, known.Sign(cookie))
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		return nil, fmt.Errorf("the agent on %s responded with %s", host, response.Status)
	}
	return ParseIncarnations(response.Header.Get(IncarnationsHeader), cookie)
}
