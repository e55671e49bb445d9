// Package renew replaces the certificates of a running stack, and changes nothing else. It does not run
// Pulumi or read the stack's settings. Each certificate that is installed says what its successor has to be.
package renew

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/internal/engine"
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

// task is the renewal of one certificate.
type task struct {
	holder
	result Result
	// inUse is the certificate that the server has to use. It is nil if the server does not run.
	inUse *x509.Certificate
	err   error
}

// Run replaces the certificates that are due, and makes the servers use them without closing a connection.
// It goes on with the other servers if one fails, and can be called again after an interruption.
func (r Renewal) Run(ctx context.Context, c *cluster.Cluster) ([]Result, error) {
	var tasks []*task
	var installing sync.WaitGroup
	for _, h := range holders(c) {
		t := &task{holder: h, result: Result{Name: h.name}}
		tasks = append(tasks, t)
		installing.Go(func() { t.err = r.replaceFile(ctx, c, t) })
	}
	installing.Wait()

	// A node reloads through rabbitmqctl, which counts against its memory limit. Two of these at the same time
	// can get a small node killed, so the servers take turns.
	reloaded := map[string]bool{}
	var results []Result
	var failures []error
	for _, t := range tasks {
		if t.err == nil && t.inUse != nil {
			t.err = t.activate(ctx, t.inUse, t.result.Renewed && !reloaded[t.container])
			reloaded[t.container] = t.result.Renewed
		}
		if t.err != nil {
			t.result.Error = t.err.Error()
			failures = append(failures, fmt.Errorf("%s: %w", t.name, t.err))
		}
		if !t.result.Expires.IsZero() || t.err != nil {
			results = append(results, t.result)
		}
	}
	return results, errors.Join(failures...)
}

// replaceFile installs the successor of a certificate if it is due, and records that in the task.
func (r Renewal) replaceFile(ctx context.Context, c *cluster.Cluster, t *task) error {
	h, result := t.holder, &t.result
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
	if running { // Otherwise it reads the file when it starts.
		t.inUse = installed
	}
	return nil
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
