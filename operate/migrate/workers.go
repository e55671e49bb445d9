package migrate

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"warren/definitions"
	"warren/definitions/live"
	"warren/internal/english"
	"warren/internal/rabbitmq"
	"warren/internal/wait"
)

// A shovel consists of a parameter, which defines it, and a worker, which is the process that moves the
// messages. RabbitMQ changes the parameter first, and then starts or stops the worker in the same request.
// If that request is interrupted, for example because the command is killed, RabbitMQ does not finish it.
// The result is a parameter without a worker, or a worker that keeps running without a parameter.

// missingWorkerTimeout is how long a shovel may have no worker before it is restarted. An intact shovel has
// no worker while it moves to another node and, before RabbitMQ 4.2, for five seconds after it has failed.
const missingWorkerTimeout = 15 * time.Second

// shovelName identifies a shovel.
type shovelName struct{ VHost, Name string }

func nameOfShovel(parameter definitions.Item) shovelName {
	return shovelName{VHost: parameter.VHost, Name: parameter.Text("name")}
}

// worker is the status of a shovel on one node, as the management API reports it. RabbitMQ sometimes keeps
// reporting a worker that no longer exists.
type worker struct {
	shovelName
	// State is "starting", "running", "flow", "blocked" or "terminated".
	State string
	// Reason explains why the worker has terminated.
	Reason string
}

// listWorkers returns the workers of the migration's shovels. There are none if the shovel plugin is
// disabled.
func (m *Migration) listWorkers(ctx context.Context) ([]worker, error) {
	var workers []worker
	err := m.New.List(ctx, "shovels", &workers)
	if code := rabbitmq.StatusCode(err); code >= http.StatusBadRequest && code < http.StatusInternalServerError {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("querying the stack's shovels: %w", err)
	}
	return slices.DeleteFunc(workers, func(w worker) bool { return !definitions.IsMigrationName(w.Name) }), nil
}

// missingWorkers records since when each shovel has been observed without a worker.
type missingWorkers map[shovelName]time.Time

// update returns the record that follows an observation of the shovels that have no worker. It also returns
// the shovels that have had no worker for missingWorkerTimeout, and restarts their timers.
func (w missingWorkers) update(
	missing []shovelName, now time.Time,
) (next missingWorkers, overdue []shovelName) {
	next = missingWorkers{}
	for _, name := range missing {
		since, known := w[name]
		switch {
		case !known:
			since = now
		case now.Sub(since) >= missingWorkerTimeout:
			overdue = append(overdue, name)
			since = now
		}
		next[name] = since
	}
	return next, overdue
}

// stopOrphanedWorkers stops the workers that have no parameter, and waits until they are gone. It does so by
// closing their connections, because RabbitMQ does not restart a worker whose parameter is missing.
func (m *Migration) stopOrphanedWorkers(ctx context.Context) error {
	stop := func(ctx context.Context) error {
		connections, err := m.orphanedConnections(ctx)
		if err != nil || len(connections) == 0 {
			return err
		}
		for _, name := range connections {
			if err := m.New.Delete(ctx, live.Path("connections", name)); err != nil {
				return fmt.Errorf("closing the connection %s of a removed shovel: %w", name, err)
			}
		}
		return wait.AtStage(len(connections),
			fmt.Errorf("removed shovels still have %s", english.Plural(len(connections), "connection")))
	}
	return wait.WhileProgressing(ctx, linkTimeout, pollInterval, "the removed shovels to stop", stop)
}

// orphanedConnections returns the names of the stack's connections that belong to orphaned workers.
func (m *Migration) orphanedConnections(ctx context.Context) ([]string, error) {
	orphans, err := m.orphanedWorkers(ctx)
	if err != nil || len(orphans) == 0 {
		return nil, err
	}
	type connection struct {
		Name, VHost string
		Properties  struct {
			Name string `json:"connection_name"`
		} `json:"client_properties"`
	}
	connections, err := list(ctx, m.New, "connections?columns=name,vhost,client_properties", connection{})
	if err != nil {
		return nil, fmt.Errorf("querying the stack's connections: %w", err)
	}
	var names []string
	for _, c := range connections {
		if slices.ContainsFunc(orphans, func(w worker) bool {
			return c.VHost == w.VHost && c.Properties.Name == "Shovel "+w.Name
		}) {
			names = append(names, c.Name)
		}
	}
	return names, nil
}

// orphanedWorkers returns the workers that have not terminated, and have no parameter. It reads the
// parameters after the workers, so that a shovel that another command is just creating does not count.
func (m *Migration) orphanedWorkers(ctx context.Context) ([]worker, error) {
	workers, err := m.listWorkers(ctx)
	if err != nil || len(workers) == 0 {
		return nil, err
	}
	var parameters []shovelName
	if err := m.New.List(ctx, "parameters/shovel?columns=vhost,name", &parameters); err != nil {
		return nil, fmt.Errorf("querying the definitions of the stack's shovels: %w", err)
	}
	return slices.DeleteFunc(workers, func(w worker) bool {
		return w.State == "terminated" || slices.Contains(parameters, w.shovelName)
	}), nil
}
