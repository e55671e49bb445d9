// Package prometheus finds the Prometheus of a stack, and picks the stack's alerts from those that it has.
package prometheus

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/prometheus/client_golang/api"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"

	"warren/topology"
)

// ErrOff says that the stack has no Prometheus.
var ErrOff = errors.New("the stack has no Prometheus: set warren:monitoring to true, and deploy it")

// requestTimeout bounds a request. Prometheus itself gives up on a query after 20 s.
const requestTimeout = 25 * time.Second

// Client asks the Prometheus of a stack. It is safe for concurrent use.
type Client struct {
	api            api.Client
	address, stack string
	// remote says that others look after the Prometheus, and after the alerts that it has.
	remote bool
}

// Of returns a client for the Prometheus that watches the stack with these outputs.
func Of(outputs topology.Outputs) (*Client, error) {
	if outputs.Monitoring == nil {
		return nil, ErrOff
	}
	c := &Client{
		address: outputs.Monitoring.PrometheusURL, stack: outputs.Stack, remote: outputs.Monitoring.Remote,
	}
	address, err := url.Parse(c.address)
	if err != nil {
		return nil, fmt.Errorf("the address of the stack's Prometheus: %w", err)
	}
	client := &http.Client{Timeout: requestTimeout}
	if !c.remote { // one elsewhere knows neither the stack's password nor its authority
		config, err := outputs.TLSConfig()
		if err != nil {
			return nil, err
		}
		client.Transport = &http.Transport{TLSClientConfig: config}
		address.User = url.UserPassword(outputs.Username, outputs.StatsPassword) // net/http hides it in errors
	}
	c.api, err = api.NewClient(api.Config{Address: address.String(), Client: client})
	return c, err
}

// Query returns the series of an expression, with their values right now.
func (c *Client) Query(ctx context.Context, expr string) (model.Vector, error) {
	value, _, err := v1.NewAPI(c.api).Query(ctx, expr, time.Time{})
	vector, _ := value.(model.Vector)
	return vector, c.wrap(err)
}

// Range returns the series of an expression, with a value for every step of a time.
func (c *Client) Range(
	ctx context.Context, expr string, from, to time.Time, step time.Duration,
) (model.Matrix, error) {
	value, _, err := v1.NewAPI(c.api).QueryRange(ctx, expr, v1.Range{Start: from, End: to, Step: step})
	matrix, _ := value.(model.Matrix)
	return matrix, c.wrap(err)
}

func (c *Client) wrap(err error) error {
	if err == nil {
		return nil
	}
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // without the URL, which may have a long query
	}
	return fmt.Errorf("ask Prometheus at %s: %w", c.address, err)
}
