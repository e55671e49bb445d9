// Command agent runs in the containers of a stack. It starts, monitors and stops a node, and runs the jobs
// of a deployment. It is a single static binary, so it works in any image that contains RabbitMQ.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"warren/agent/node"
	"warren/agent/reconcile"
	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/topology"
	"warren/topology/certificate"
)

const usage = `usage: agent COMMAND

  run           run a node, a join job or the reconcile job, depending on the scope in
                the environment variable ` + topology.DesiredVariable + `
  look          print the observed state of the cluster as JSON
  validate      boot a temporary node, and check that it works with the configured settings
  pause         keep RabbitMQ stopped for a backup, for as long as standard input keeps arriving
  certificate   load the certificate from the shared volume into HAProxy, which runs in another container
`

func main() {
	if len(os.Args) != 2 {
		fmt.Fprint(os.Stderr, usage)
		os.Exit(2)
	}
	commands := map[string]func(context.Context) error{
		"run":         run,
		"look":        printState,
		"certificate": reloadHAProxyCertificate,
		"validate":    validate,
		"pause":       func(ctx context.Context) error { return node.Pause(ctx, os.Stdin, os.Stdout) },
	}
	command, known := commands[os.Args[1]]
	if !known {
		fmt.Fprint(os.Stderr, usage)
		os.Exit(2)
	}
	if err := command(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "agent:", err)
		if errors.As(err, &topology.MissingDataError{}) {
			os.Exit(topology.ExitDataMissing)
		}
		os.Exit(1)
	}
}

// readDesired reads the desired state from the container's environment.
func readDesired() (plan.Desired, error) {
	var d plan.Desired
	if err := json.Unmarshal([]byte(os.Getenv(topology.DesiredVariable)), &d); err != nil {
		return d, fmt.Errorf("parsing %s: %w", topology.DesiredVariable, err)
	}
	return d, nil
}

// prepare returns the desired state and the Erlang cookie. If the agent is running as root, prepare instead
// sets up the container's files and replaces the process with a new agent that runs as the rabbitmq user
// and calls prepare again. As root, prepare therefore returns only if it fails.
func prepare() (d plan.Desired, cookie string, err error) {
	if os.Geteuid() == 0 {
		if err := node.CheckDataLocation(); err != nil {
			return d, "", err
		}
		if err := node.PrepareFiles(); err != nil {
			return d, "", err
		}
		return d, "", node.DropPrivileges()
	}

	d, err = readDesired()
	if err != nil {
		return d, "", err
	}
	cookie, err = readCookie()
	return d, cookie, err
}

// run implements `agent run`. The Scope field of the desired state selects what this container does: run a
// RabbitMQ node (ScopeStart), a node's join job, the reconcile job, or a repair before a rolling restart.
func run(ctx context.Context) error {
	d, cookie, err := prepare()
	if err != nil {
		return err
	}
	log := slog.New(logHandler(os.Stdout))
	signalCtx, stopSignals := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
	defer stopSignals()
	switch d.Scope {
	case plan.ScopeStart:
		return node.New(d, cookie, log).Run(ctx, signalCtx.Done())
	case plan.ScopeJoin, plan.ScopeReconcile, plan.ScopeRepair:
		return reconcile.RunJob(signalCtx, d, cookie, log)
	default:
		return fmt.Errorf("%s contains the scope %q, which the agent cannot run", topology.DesiredVariable, d.Scope)
	}
}

// logHandler returns a log handler for the format that is set in the environment.
func logHandler(w io.Writer) slog.Handler {
	if topology.LogFormat(os.Getenv(topology.LogFormatVariable)) == topology.LogJSON {
		return slog.NewJSONHandler(w, nil)
	}
	return slog.NewTextHandler(w, nil)
}

func readCookie() (string, error) {
	text, err := os.ReadFile(topology.DataCookiePath)
	return strings.TrimSpace(string(text)), err
}

// printState prints the observed state of the cluster as JSON.
func printState(ctx context.Context) error {
	d, err := readDesired()
	if err != nil {
		return err
	}
	cookie, err := readCookie()
	if err != nil {
		return err
	}
	observer := observe.New(rabbitmq.ForAgent(cookie, rabbitmq.LocalTools{}, nil), peer.NewClient(nil),
		d.Names())
	return json.NewEncoder(os.Stdout).Encode(observer.ObserveAfterElections(ctx))
}

// validate boots RabbitMQ on a temporary node, and checks that it works.
func validate(ctx context.Context) error {
	d, cookie, err := prepare()
	if err != nil {
		return err
	}
	return node.New(d, cookie, slog.New(logHandler(os.Stdout))).Validate(ctx, cookie)
}

// reloadHAProxyCertificate makes the running HAProxy use the certificate in the shared volume. If the
// volume contains a CA certificate with which HAProxy verifies the nodes, that is reloaded too.
func reloadHAProxyCertificate(ctx context.Context) error {
	text, err := os.ReadFile(topology.LoadBalancerCertificatePath)
	if err != nil {
		return err
	}
	err = reconcile.SetHAProxyFile(ctx, topology.LoadBalancerSocketPath, reconcile.CertificateFile,
		topology.LoadBalancerCertificatePath, string(text))
	if err != nil {
		return err
	}

	text, err = os.ReadFile(topology.LoadBalancerAuthorityPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	// PEM strips the empty lines, at which HAProxy would stop reading.
	return reconcile.SetHAProxyFile(ctx, topology.LoadBalancerSocketPath, reconcile.CAFile,
		topology.LoadBalancerAuthorityPath, certificate.Pair{Chain: string(text)}.PEM())
}
