// Command agent runs in the containers of a stack: it starts, watches and stops a node, and does the jobs of
// a deployment. It is one static binary without dependencies, and works in every image that has RabbitMQ.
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

  run           does what the desired scope says, in environment variable ` + topology.DesiredVariable + `: runs a node,
                a join job or the reconcile job
  look          prints what the cluster looks like, as JSON
  trial         boots the node once, alone, and succeeds if it has what was asked for
  pause         keeps RabbitMQ stopped while input comes, for a backup
  certificate   gives HAProxy, which runs in another container, the certificate in the volume that both share
`

func main() {
	if len(os.Args) != 2 {
		fmt.Fprint(os.Stderr, usage)
		os.Exit(2)
	}
	commands := map[string]func(context.Context) error{
		"run": run, "look": look, "certificate": giveCertificate, "trial": trial,
		"pause": func(ctx context.Context) error { return node.Pause(ctx, os.Stdin, os.Stdout) },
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

// desired is what the container is for.
func desired() (plan.Desired, error) {
	var d plan.Desired
	if err := json.Unmarshal([]byte(os.Getenv(topology.DesiredVariable)), &d); err != nil {
		return d, fmt.Errorf("%s: %w", topology.DesiredVariable, err)
	}
	return d, nil
}

// prepare makes the container's files usable, goes on as user rabbitmq, and returns what is desired and the
// Erlang cookie.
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
	if d, err = desired(); err != nil {
		return d, "", err
	}
	cookie, err = readCookie()
	return d, cookie, err
}

func run(ctx context.Context) error {
	d, cookie, err := prepare()
	if err != nil {
		return err
	}
	log := slog.New(logHandler(os.Stdout))
	stopped, release := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
	defer release()
	switch d.Scope {
	case plan.ScopeStart:
		return node.New(d, cookie, log).Run(ctx, stopped.Done())
	case plan.ScopeJoin, plan.ScopeReconcile:
		return reconcile.RunJob(stopped, d, cookie, log)
	default:
		return fmt.Errorf("%s: no agent has the scope %q", topology.DesiredVariable, d.Scope)
	}
}

// logHandler writes the log in the format that the environment asks for.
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

// look prints the view of the cluster.
func look(ctx context.Context) error {
	d, err := desired()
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

// trial boots the node once, and judges it.
func trial(ctx context.Context) error {
	d, cookie, err := prepare()
	if err != nil {
		return err
	}
	return node.New(d, cookie, slog.New(logHandler(os.Stdout))).Trial(ctx, cookie)
}

// giveCertificate makes HAProxy use the certificate in the volume instead of the one that it has read before.
// It does the same with the certificate of the nodes' authority, if there is one.
func giveCertificate(ctx context.Context) error {
	text, err := os.ReadFile(topology.LoadBalancerCertificatePath)
	if err != nil {
		return err
	}
	err = reconcile.SetHAProxyFile(ctx, topology.LoadBalancerSocketPath, reconcile.Certificate,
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
	return reconcile.SetHAProxyFile(ctx, topology.LoadBalancerSocketPath, reconcile.Authority,
		topology.LoadBalancerAuthorityPath, certificate.Pair{Chain: string(text)}.PEM())
}
