// Package prometheus queries the Prometheus servers of a stack, and silences alerts in its Alertmanagers.
package prometheus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/api"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"

	"warren/topology"
)

// ErrNoMonitoring means that the stack has no Prometheus.
var ErrNoMonitoring = errors.New("the stack has no Prometheus: set warren:monitoring to true, and run " +
	"`warren up`")

const (
	// requestTimeout limits a request. Prometheus itself aborts a query after 20 s.
	requestTimeout = 25 * time.Second
	// stragglerTimeout is how long to wait for the other servers once one has responded. A host that is
	// switched off never responds.
	stragglerTimeout = 2 * time.Second
)

// Client queries all Prometheus servers of a stack and combines their responses. It is safe for concurrent
// use.
type Client struct {
	servers []server
	stack   string
	// organization is the stack's organization in Pulumi Cloud, if it has one.
	organization string
	// remote is true if the stack is monitored by an external Prometheus instead of its own. An external
	// Prometheus may also have alerts that are unrelated to the stack.
	remote bool
}

// server is a Prometheus or an Alertmanager.
type server struct {
	api.Client
	// name identifies the server in error messages.
	name string
}

// NewClient returns a client for the Prometheus servers that monitor a stack, or [ErrNoMonitoring] if there
// are none.
func NewClient(outputs topology.Outputs) (*Client, error) {
	if m := outputs.Monitoring; m != nil && m.Remote != "" {
		// An external Prometheus uses neither the stack's password nor its CA.
		remote, err := api.NewClient(api.Config{Address: m.Remote, Client: &http.Client{Timeout: requestTimeout}})
		if err != nil {
			return nil, fmt.Errorf("invalid address of the external Prometheus: %w", err)
		}
		servers := []server{{remote, "Prometheus at " + m.Remote}}
		return &Client{
			servers: servers, stack: outputs.Stack, organization: outputs.Organization, remote: true,
		}, nil
	}
	servers, err := ownServers(outputs, "Prometheus", func(m topology.MonitorOutput) string {
		return m.PrometheusURL
	})
	if err != nil {
		return nil, err
	}
	return &Client{servers: servers, stack: outputs.Stack}, nil
}

// ownServers returns a server for each of the stack's own monitoring hosts, or [ErrNoMonitoring] if there
// are none. serverKind is "Prometheus" or "Alertmanager", for use in error messages, and addressOf returns
// the URL of that kind of server on a host.
func ownServers(
	outputs topology.Outputs, serverKind string, addressOf func(topology.MonitorOutput) string,
) ([]server, error) {
	config, err := outputs.TLSConfig()
	if err != nil {
		return nil, err
	}
	httpClient := &http.Client{Timeout: requestTimeout, Transport: &http.Transport{TLSClientConfig: config}}
	var servers []server
	for _, monitor := range outputs.Monitors() {
		address, err := url.Parse(addressOf(monitor))
		if err != nil {
			return nil, fmt.Errorf("invalid address of the stack's monitoring: %w", err)
		}
		// The password can be part of the URL, because net/http hides it in errors.
		address.User = url.UserPassword(outputs.Username, outputs.StatsPassword)
		client, err := api.NewClient(api.Config{Address: address.String(), Client: httpClient})
		if err != nil {
			return nil, err
		}
		servers = append(servers, server{client, serverKind + " at " + addressOf(monitor)})
	}
	if len(servers) == 0 {
		return nil, ErrNoMonitoring
	}
	return servers, nil
}

// queryAll calls query concurrently for all servers, and returns the successful results in the order of the
// servers. It only fails if every call fails.
func queryAll[T any](
	ctx context.Context, servers []server, query func(context.Context, server) (T, error),
) ([]T, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, failures := make([]T, len(servers)), make([]error, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() {
			results[i], failures[i] = query(ctx, s)
			if failures[i] == nil {
				time.AfterFunc(stragglerTimeout, cancel)
			}
		})
	}
	wg.Wait()

	var received []T
	for i, err := range failures {
		if err == nil {
			received = append(received, results[i])
			continue
		}
		if urlErr, ok := errors.AsType[*url.Error](err); ok {
			err = urlErr.Err // Omit the URL, which can contain a long query.
		}
		failures[i] = fmt.Errorf("querying %s: %w", servers[i].name, err)
	}
	if len(received) == 0 {
		return nil, errors.Join(failures...)
	}
	return received, nil
}

// Query evaluates an expression at the current time, on all servers. If several succeed, it returns the
// result of the one that comes first in the list of servers.
func (c *Client) Query(ctx context.Context, expr string) (model.Vector, error) {
	results, err := queryAll(ctx, c.servers, func(ctx context.Context, s server) (model.Value, error) {
		value, _, _, err := v1.NewAPI(s).Query(ctx, expr, time.Time{})
		return value, err
	})
	if err != nil {
		return nil, err
	}
	vector, _ := results[0].(model.Vector)
	return vector, nil
}

// Range evaluates an expression at every step of a time range. If one server has a gap because its host was
// down, the values are taken from another server.
func (c *Client) Range(
	ctx context.Context, expr string, from, to time.Time, step time.Duration,
) (model.Matrix, error) {
	results, err := queryAll(ctx, c.servers, func(ctx context.Context, s server) (model.Value, error) {
		value, _, _, err := v1.NewAPI(s).QueryRange(ctx, expr, v1.Range{Start: from, End: to, Step: step})
		return value, err
	})
	if err != nil {
		return nil, err
	}
	var merged model.Matrix
	seriesByLabels := map[model.Fingerprint]*model.SampleStream{}
	for _, result := range results {
		matrix, _ := result.(model.Matrix)
		for _, series := range matrix {
			if first := seriesByLabels[series.Metric.Fingerprint()]; first != nil {
				first.Values = mergeSamples(first.Values, series.Values)
				continue
			}
			seriesByLabels[series.Metric.Fingerprint()] = series
			merged = append(merged, series)
		}
	}
	return merged, nil
}

// mergeSamples merges two lists of samples by time. If both contain a timestamp, the preferred sample wins.
func mergeSamples(preferred, others []model.SamplePair) []model.SamplePair {
	all := slices.Concat(preferred, others)
	slices.SortStableFunc(all, func(a, b model.SamplePair) int { return cmp.Compare(a.Timestamp, b.Timestamp) })
	return slices.CompactFunc(all, func(a, b model.SamplePair) bool { return a.Timestamp == b.Timestamp })
}
