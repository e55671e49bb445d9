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
	"os"
	"strconv"

	"warren/topology"
)

// reach reads how nodes are reached. Like the authority's certificate, it may change while the agent runs.
func (c *Client) reach() (topology.Reach, error) {
	var r topology.Reach
	text, err := os.ReadFile(c.reachPath)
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
func (c *Client) locate(host string, port int) (address string, overTLS bool, err error) {
	r, err := c.reach()
	if err != nil {
		return "", false, err
	}
	port, overTLS = r.Port(host, port)
	return net.JoinHostPort(host, strconv.Itoa(port)), overTLS, nil
}

// baseURL is the beginning of the URLs of a port in the container with a host name.
func (c *Client) baseURL(host string, port int) (string, error) {
	at, overTLS, err := c.locate(host, port)
	if overTLS {
		return "https://" + at, err
	}
	return "http://" + at, err
}

// dialTLS connects to a node on another host. Nothing is said to one that has no certificate of the authority
// for its name.
func (c *Client) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := c.reach()
	if err != nil {
		return nil, err
	}
	authority, err := os.ReadFile(c.authorityPath)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: r.ServerName, MinVersion: tls.VersionTLS12}
	if !config.RootCAs.AppendCertsFromPEM(authority) {
		return nil, fmt.Errorf("%s has no certificate", c.authorityPath)
	}
	conn, err := c.dial(ctx, network, address)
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
