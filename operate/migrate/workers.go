package migrate

import (
	"context"
	"fmt"
	"net/http"
	"strings"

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

// shovelName identifies a shovel.
type shovelName struct{ VHost, Name string }

func nameOfShovel(parameter definitions.Item) shovelName {
	return shovelName{VHost: parameter.VHost, Name: parameter.Text("name")}
}

// worker is the status of a shovel on one node, as the management API reports it.
type worker struct {
	shovelName
	// State is "starting", "running", "flow", "blocked" or "terminated". A terminated worker is restarted
	// only if its parameter still exists.
	State string
	// Reason explains why the worker has terminated.
	Reason string
}

// listWorkers returns the workers of the migration's shovels. There are none if the shovel plugin is
// disabled.
func (m *Migration) listWorkers(ctx context.Context) ([]worker, error) {
	var all []worker
	err := m.New.List(ctx, "shovels", &all)
	if code := rabbitmq.StatusCode(err); code >= http.StatusBadRequest && code < http.StatusInternalServerError {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("querying the stack's shovels: %w", err)
	}
	var workers []worker
	for _, w := range all {
		if w.Name == catchAllName || strings.HasPrefix(w.Name, forwardPrefix) ||
			strings.HasPrefix(w.Name, backPrefix) {
			workers = append(workers, w)
		}
	}
	return workers, nil
}

// definedShovels returns the shovels that have a parameter now. A snapshot is too old for a comparison with
// the workers, because `warren migrate start --follow` may be running at the same time as another command.
func (m *Migration) definedShovels(ctx context.Context) (map[shovelName]bool, error) {
	var parameters []struct {
		shovelName
		Component string
	}
	if err := m.New.List(ctx, "parameters?columns=vhost,name,component", &parameters); err != nil {
		return nil, fmt.Errorf("querying the stack's parameters: %w", err)
	}
	defined := map[shovelName]bool{}
	for _, parameter := range parameters {
		if parameter.Component == "shovel" {
			defined[parameter.shovelName] = true
		}
	}
	return defined, nil
}

// shovelsWithoutWorkers returns the shovels that have a parameter, but no worker of the migration.
func (m *Migration) shovelsWithoutWorkers(ctx context.Context) (map[shovelName]bool, error) {
	shovels, err := m.definedShovels(ctx)
	if err != nil {
		return nil, err
	}
	workers, err := m.listWorkers(ctx)
	if err != nil {
		return nil, err
	}
	for _, w := range workers {
		delete(shovels, w.shovelName)
	}
	return shovels, nil
}

// stopOrphanedWorkers stops the workers that have no parameter, and waits until they are gone.
func (m *Migration) stopOrphanedWorkers(ctx context.Context) error {
	stop := func(ctx context.Context) error {
		workers, err := m.listWorkers(ctx)
		if err != nil {
			return err
		}
		defined, err := m.definedShovels(ctx)
		if err != nil {
			return err
		}
		orphans := 0
		for _, w := range workers {
			if defined[w.shovelName] || w.State == "terminated" {
				continue
			}
			orphans++
			// A restart stops the worker, and cannot start it again without the parameter.
			if err := m.New.Delete(ctx, live.Path("shovels", "vhost", w.VHost, w.Name, "restart")); err != nil {
				return fmt.Errorf("stopping the shovel %q in vhost %s: %w", w.Name, w.VHost, err)
			}
		}
		if orphans > 0 {
			return wait.AtStage(orphans, fmt.Errorf("the stack still runs %s without a definition",
				english.Plural(orphans, "shovel")))
		}
		return nil
	}
	return wait.WhileProgressing(ctx, linkTimeout, pollInterval, "the removed shovels to stop", stop)
}
