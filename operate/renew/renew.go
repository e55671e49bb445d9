// Package renew replaces the certificates of a running stack, and changes nothing else. It does not run
// Pulumi or read the stack's settings. Each certificate that is installed says what its successor has to be.
package renew

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/operate/cluster"
	"warren/topology/certificate"
)

// Renewal describes where new certificates come from.
type Renewal struct {
	// Authority is the stack's own CA, or nil if it has none.
	Authority *certificate.Authority
	// Own replaces the certificates that the stack's CA has not issued. It may be empty, and must have been
	// checked.
	Own certificate.Pair
	// Force installs Own even in place of a certificate that expires later.
	Force bool
}

// Result is the state of one certificate after a renewal.
type Result struct {
	// Name says whose certificate it is.
	Name string `json:"name"`
	// Renewed reports that this run has replaced it.
	Renewed bool `json:"renewed"`
	// Expires is zero if the certificate could not be read.
	Expires time.Time `json:"expires,omitzero"`
	// Error says why the certificate is not in order.
	Error string `json:"error,omitempty"`
}

// Run replaces the certificates that are due, and makes the servers use them without closing a connection.
// It goes on with the other servers if one fails, and can be called again after an interruption.
func (r Renewal) Run(ctx context.Context, c *cluster.Cluster) ([]Result, error) {
	type task struct {
		holder
		result Result
	}
	var tasks []*task
	for _, h := range holders(c) {
		tasks = append(tasks, &task{holder: h, result: Result{Name: h.name}})
	}
	err := parallel.All(tasks, func(t *task) error {
		if err := r.renew(ctx, c, t.holder, &t.result); err != nil {
			t.result.Error = err.Error()
			return fmt.Errorf("%s: %w", t.name, err)
		}
		return nil
	})
	var results []Result
	for _, t := range tasks {
		if !t.result.Expires.IsZero() || t.result.Error != "" {
			results = append(results, t.result)
		}
	}
	return results, err
}

func (r Renewal) renew(ctx context.Context, c *cluster.Cluster, h holder, result *Result) error {
	state, err := c.State(ctx, h.container)
	switch {
	case err != nil:
		return err
	case state == cluster.StateUnreachable:
		return errors.New("the Docker engine of its host does not answer")
	case state == cluster.StateMissing:
		return fmt.Errorf("the container %s does not exist: run `warren up`", h.container)
	}
	docker, running := c.DockerOf(h.container), state == container.StateRunning
	text, err := docker.ReadFile(ctx, h.container, h.path)
	if cerrdefs.IsNotFound(err) && h.optional {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read its certificate: %w", err)
	}
	installed, err := leafOf(string(text))
	if err != nil {
		return err
	}
	result.Expires = installed.NotAfter
	next, due, err := r.successor(installed, time.Now())
	if err != nil {
		return err
	}
	if due {
		if err := install(ctx, docker, h, next.PEM(), running); err != nil {
			return fmt.Errorf("install the new certificate: %w", err)
		}
		installed, err = leafOf(next.Chain)
		if err != nil {
			return err
		}
		result.Renewed, result.Expires = true, installed.NotAfter
	}
	if time.Now().After(installed.NotAfter) {
		return errors.New("its certificate has expired, and there is no newer one")
	}
	if !running { // It reads the file when it starts.
		return nil
	}
	return h.activate(ctx, installed, due)
}

// successor returns the certificate that replaces an installed one, and whether there is one.
func (r Renewal) successor(installed *x509.Certificate, now time.Time) (certificate.Pair, bool, error) {
	if r.Authority != nil && r.Authority.HasIssued(installed) {
		return r.Authority.Renew(installed, now)
	}
	if r.Own.Chain == "" {
		return certificate.Pair{}, false, nil
	}
	own, err := leafOf(r.Own.Chain)
	if err != nil {
		return certificate.Pair{}, false, err
	}
	return r.Own, r.Force && !own.Equal(installed) || own.NotAfter.After(installed.NotAfter), nil
}

func leafOf(text string) (*x509.Certificate, error) {
	chain, err := certificate.Parse(text)
	if err != nil || len(chain) == 0 {
		return nil, errors.New("the file contains no certificate that can be read")
	}
	return chain[0], nil
}

// install writes a certificate. The job gets it first, because it would otherwise bring the old certificate
// back if it ran again, as after a backup.
func install(ctx context.Context, docker *engine.Client, h holder, content string, running bool) error {
	if h.job != "" {
		err := docker.CopyTo(ctx, h.job, engine.File{Path: h.jobPath, Content: content, Mode: 0o400})
		if err != nil && !cerrdefs.IsNotFound(err) { // A job may have been pruned.
			return err
		}
	}
	if !running {
		return docker.CopyTo(ctx, h.container, engine.File{Path: h.path, Content: content, Mode: h.mode})
	}
	temporary := h.path + ".renewed" // The server must never read half a file.
	err := docker.CopyTo(ctx, h.container, engine.File{Path: temporary, Content: content, Mode: h.mode})
	if err != nil {
		return err
	}
	moved, err := docker.ExecWith(ctx, h.container,
		client.ExecCreateOptions{User: "root", WorkingDir: "/", Cmd: []string{"mv", "-f", temporary, h.path}})
	if err != nil {
		return err
	}
	if moved.ExitCode != 0 {
		return errors.New(moved.Output())
	}
	return nil
}
