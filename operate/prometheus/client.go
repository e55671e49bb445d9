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

// ErrOff says that the stack has no Prometheus.
var ErrOff = errors.New("the stack has no Prometheus: set warren:monitoring to true, and deploy it")

const (
	// requestTimeout bounds a request. Prometheus itself gives up on a query after 20 s.
	requestTimeout = 25 * time.Second
	// stragglerTimeout is how long the other servers are waited for once one has answered. A host that is
	// switched off never answers.
	stragglerTimeout = 2 * time.Second
)

// Client queries all Prometheus servers of a stack, and combines the answers that it gets. It is safe for
// concurrent use.
type Client struct {
	servers []server
	stack   string
	// remote says that somebody else runs the Prometheus, which may have other alerts too.
	remote bool
}

// server is a Prometheus or an Alertmanager.
type server struct {
	api.Client
	// name is what errors call the server.
	name string
}

// Of returns a client for the Prometheus servers that watch the stack with these outputs.
func Of(outputs topology.Outputs) (*Client, error) {
	if m := outputs.Monitoring; m != nil && m.Remote != "" {
		// It knows neither the stack's password nor its CA.
		remote, err := api.NewClient(api.Config{Address: m.Remote, Client: &http.Client{Timeout: requestTimeout}})
		if err != nil {
			return nil, fmt.Errorf("the address of the stack's Prometheus: %w", err)
		}
		servers := []server{{remote, "Prometheus at " + m.Remote}}
		return &Client{servers: servers, stack: outputs.Stack, remote: true}, nil
	}
	servers, err := ownServers(outputs, "Prometheus", func(m topology.MonitorOutput) string {
		return m.PrometheusURL
	})
	if err != nil {
		return nil, err
	}
	return &Client{servers: servers, stack: outputs.Stack}, nil
}

// ownServers returns a server for each of the stack's monitors, or [ErrOff] if there are none.
func ownServers(
	outputs topology.Outputs, program string, addressOf func(topology.MonitorOutput) string,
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
			return nil, fmt.Errorf("the address of the stack's monitoring: %w", err)
		}
		address.User = url.UserPassword(outputs.Username, outputs.StatsPassword) // net/http hides it in errors.
		client, err := api.NewClient(api.Config{Address: address.String(), Client: httpClient})
		if err != nil {
			return nil, err
		}
		servers = append(servers, server{client, program + " at " + addressOf(monitor)})
	}
	if len(servers) == 0 {
		return nil, ErrOff
	}
	return servers, nil
}

// askAll sends a request to all servers at the same time, and returns the answers in the order of the
// servers. It only fails if none answers.
func askAll[T any](
	ctx context.Context, servers []server, ask func(context.Context, server) (T, error),
) ([]T, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers, failures := make([]T, len(servers)), make([]error, len(servers))
	var asking sync.WaitGroup
	for i, s := range servers {
		asking.Go(func() {
			answers[i], failures[i] = ask(ctx, s)
			if failures[i] == nil {
				time.AfterFunc(stragglerTimeout, cancel)
			}
		})
	}
	asking.Wait()
	var received []T
	for i, err := range failures {
		if err == nil {
			received = append(received, answers[i])
			continue
		}
		if failed, ok := errors.AsType[*url.Error](err); ok {
			err = failed.Err // The URL may have a long query.
		}
		failures[i] = fmt.Errorf("ask %s: %w", servers[i].name, err)
	}
	if len(received) == 0 {
		return nil, errors.Join(failures...)
	}
	return received, nil
}

// Query returns the series of an expression with their current values, from the first server that answers.
func (c *Client) Query(ctx context.Context, expr string) (model.Vector, error) {
	answers, err := askAll(ctx, c.servers, func(ctx context.Context, s server) (model.Value, error) {
		value, _, err := v1.NewAPI(s).Query(ctx, expr, time.Time{})
		return value, err
	})
	if err != nil {
		return nil, err
	}
	vector, _ := answers[0].(model.Vector)
	return vector, nil
}

// Range returns the series of an expression, with a value for every step of a time. Where one server has a
// gap, because its host was down, the values come from another.
func (c *Client) Range(
	ctx context.Context, expr string, from, to time.Time, step time.Duration,
) (model.Matrix, error) {
	answers, err := askAll(ctx, c.servers, func(ctx context.Context, s server) (model.Value, error) {
		value, _, err := v1.NewAPI(s).QueryRange(ctx, expr, v1.Range{Start: from, End: to, Step: step})
		return value, err
	})
	if err != nil {
		return nil, err
	}
	var merged model.Matrix
	known := map[model.Fingerprint]*model.SampleStream{}
	for _, answer := range answers {
		matrix, _ := answer.(model.Matrix)
		for _, series := range matrix {
			if first := known[series.Metric.Fingerprint()]; first != nil {
				first.Values = mergeSamples(first.Values, series.Values)
				continue
			}
			known[series.Metric.Fingerprint()] = series
			merged = append(merged, series)
		}
	}
	return merged, nil
}

// mergeSamples adds those of the other samples whose times are missing from the preferred ones.
func mergeSamples(preferred, others []model.SamplePair) []model.SamplePair {
	all := slices.Concat(preferred, others)
	slices.SortStableFunc(all, func(a, b model.SamplePair) int { return cmp.Compare(a.Timestamp, b.Timestamp) })
	return slices.CompactFunc(all, func(a, b model.SamplePair) bool { return a.Timestamp == b.Timestamp })
}
