package cluster

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"warren/topology"
)

// Server is an entry in the HAProxy statistics. It describes one RabbitMQ node as seen by one proxy, which
// is a section of haproxy.cfg.
type Server struct {
	// Proxy is the name of the section in haproxy.cfg. Mode is "tcp" for AMQP and "http" for the management
	// API.
	Proxy string `json:"proxy"`
	Mode  string `json:"mode"`
	// Name is the node's host name.
	Name string `json:"name"`
	// Status is HAProxy's status, such as "UP", "DOWN", "MAINT" or "UP 1/3" (up, but checks have started to
	// fail).
	Status string `json:"status"`
	// Check is the result of the last health check, such as "L4CON" or "Layer4 check passed".
	Check string `json:"check"`
	// Agent is the last response of the node's agent, such as "ready down (it has no majority)". It is empty
	// if the proxy has no agent check.
	Agent string `json:"agent,omitempty"`
	// Sessions is the number of open sessions. SessionsTotal counts all sessions since the load balancer
	// started.
	Sessions      int `json:"sessions"`
	SessionsTotal int `json:"sessionsTotal"`
}

// Up reports whether the load balancer sends connections to the server.
func (s Server) Up() bool { return s.Status == "UP" || strings.HasPrefix(s.Status, "UP ") }

// StatusReason returns the reason for the server's status. That is the agent's response if the agent
// determined the status, and the result of the last health check otherwise.
func (s Server) StatusReason() string {
	if strings.Contains(s.Status, "agent") && s.Agent != "" {
		return s.Agent
	}
	return s.Check
}

// Servers returns the servers of all proxies of the first load balancer.
func (c *Cluster) Servers(ctx context.Context) ([]Server, error) {
	return c.ServersOf(ctx, c.outputs.LoadBalancer)
}

// ServersOf returns the servers of all proxies of a load balancer.
func (c *Cluster) ServersOf(ctx context.Context, balancer topology.LoadBalancerOutput) ([]Server, error) {
	text, err := c.statistics(ctx, balancer, ";csv")
	if err != nil {
		return nil, err
	}
	servers, err := parseServers(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("parsing the statistics of %s: %w", balancer.Container, err)
	}
	return servers, nil
}

// processConnectionsPattern extracts the connection limit and the current number of connections of the whole
// HAProxy process from the header of the HTML statistics page. The CSV format contains neither.
var processConnectionsPattern = regexp.MustCompile(`(?s)maxconn = </b> *(\d+).*?current conns = (\d+)`)

// ConnectionsOf returns a load balancer's number of open connections and its connection limit, or zeros if
// they cannot be read. The limit is lower than configured if the Docker engine allows too few open files.
func (c *Cluster) ConnectionsOf(
	ctx context.Context, balancer topology.LoadBalancerOutput,
) (open, limit int64) {
	page, _ := c.statistics(ctx, balancer, "") // After an error, the page is empty and does not match.
	if match := processConnectionsPattern.FindSubmatch(page); match != nil {
		limit, _ = strconv.ParseInt(string(match[1]), 10, 64) // The pattern only matches digits.
		open, _ = strconv.ParseInt(string(match[2]), 10, 64)
	}
	return open, limit
}

// statistics fetches a load balancer's statistics page. The suffix, such as ";csv", is appended to its URL.
func (c *Cluster) statistics(
	ctx context.Context, balancer topology.LoadBalancerOutput, urlSuffix string,
) ([]byte, error) {
	pageURL, err := c.statsURL(balancer)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, pageURL+urlSuffix, nil)
	if err != nil {
		return nil, fmt.Errorf("stack output statsUrl: %w", err)
	}
	request.Close = true // An idle connection would count as a client of the load balancer.
	request.SetBasicAuth(c.outputs.Username, c.outputs.StatsPassword)
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("reading the HAProxy statistics at %s: %w", pageURL, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("reading the HAProxy statistics at %s: %s", pageURL, response.Status)
	}
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, fmt.Errorf("reading the HAProxy statistics at %s: %w", pageURL, err)
	}
	return text, nil
}

// statsURL returns the URL of a load balancer's statistics page. It takes the stack output statsUrl and, if
// the load balancer is on a named host, substitutes the address of that host.
func (c *Cluster) statsURL(balancer topology.LoadBalancerOutput) (string, error) {
	page, err := url.Parse(c.outputs.StatsURL)
	if err != nil {
		return "", fmt.Errorf("stack output statsUrl: %w", err)
	}
	if balancer.Host != "" {
		page.Host = c.address(balancer.Host, balancer.StatsPort)
	}
	return page.String(), nil
}

// parseServers parses HAProxy's CSV statistics (see section 9.1 of the HAProxy management guide). It skips
// the rows that do not describe a server, and the backends that have no influence on where clients go.
func parseServers(r io.Reader) ([]Server, error) {
	reader := csv.NewReader(r)
	reader.LazyQuotes = true // Check descriptions are free text.
	header, err := reader.Read()
	if err != nil {
		return nil, fmt.Errorf("reading the CSV header: %w", err)
	}
	column := make(map[string]int, len(header))
	for i, name := range header {
		column[strings.TrimPrefix(name, "# ")] = i
	}
	for _, name := range []string{"pxname", "svname", "type", "mode", "status", "scur", "stot", "check_status"} {
		if _, found := column[name]; !found {
			return nil, fmt.Errorf("CSV has no column %q", name)
		}
	}

	const typeServer = "2" // 0 is a frontend, 1 a backend, 3 a listening socket
	var servers []Server
	for {
		record, err := reader.Read()
		if errors.Is(err, io.EOF) {
			return servers, nil
		}
		if err != nil {
			return nil, fmt.Errorf("reading a CSV row: %w", err)
		}
		if record[column["type"]] != typeServer {
			continue
		}
		if strings.HasPrefix(record[column["pxname"]], topology.TakeoverPrefix) {
			continue
		}
		server := Server{
			Proxy:  record[column["pxname"]],
			Mode:   record[column["mode"]],
			Name:   record[column["svname"]],
			Status: record[column["status"]],
			Check:  record[column["check_status"]],
		}
		if i, ok := column["last_agt"]; ok {
			server.Agent = record[i]
		}
		server.Sessions, err = strconv.Atoi(record[column["scur"]])
		if err != nil {
			return nil, fmt.Errorf("parsing the sessions of %s/%s: %w", server.Proxy, server.Name, err)
		}
		server.SessionsTotal, err = strconv.Atoi(record[column["stot"]])
		if err != nil {
			return nil, fmt.Errorf("parsing the total sessions of %s/%s: %w", server.Proxy, server.Name, err)
		}
		servers = append(servers, server)
	}
}
