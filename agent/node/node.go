// Package node is the agent that runs a node. It is the entry point of the node's container. Before it starts
// RabbitMQ, it settles what RabbitMQ can't settle itself. It remembers which cluster the node is in, and
// takes the node out of service before it stops it.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"warren/agent/reconcile"
	"warren/internal/observe"
	"warren/internal/peer"
	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// StopTimeout is how long a node may take to stop until the engine kills it: waiting for other nodes'
	// replicas, handing over, draining and shutting down.
	StopTimeout = 3 * time.Minute
	// waitForOthers is how much of that time a node waits for other nodes before it stops anyway. It is short
	// enough for `docker stop` with a timeout of a minute. The rest is for slow machines, where draining and
	// stopping took half a minute each.
	waitForOthers = 30 * time.Second
	// waitForBoot is how much of it a node waits while another one boots, which took 46 s on a slow machine.
	waitForBoot = StopTimeout - shutdownTime - 30*time.Second
	// shutdownTime is what is left of StopTimeout for RabbitMQ to shut down, however long a look at a cluster
	// with many queues takes, or a drain.
	shutdownTime = time.Minute
	// identityInterval is between two notes of the cluster that the node is in.
	identityInterval = 5 * time.Second
)

// Agent runs one node.
type Agent struct {
	desired plan.Desired
	rabbit  *rabbitmq.Client
	tools   rabbitmq.LocalTools
	peers   *peer.Client
	store   statusStore
	data    data
	log     *slog.Logger

	reaper reconcile.Reaper
	server *exec.Cmd
	ended  chan struct{}
	err    error

	health     health
	agentCheck *agentCheckHandler
	// up reports that RabbitMQ has come up since it was started.
	up atomic.Bool

	mu sync.Mutex
	// stopping are the other nodes that have said, since this one was told to stop, that they were told so
	// too.
	stopping map[plan.NodeName]bool
	// othersBoot reports whether another node boots, as far as is known since this one was told to stop.
	othersBoot atomic.Bool
}

// New returns the agent of the node desired.Self. The desired nodes are the seeds and itself.
func New(desired plan.Desired, cookie string, log *slog.Logger) *Agent {
	a := &Agent{
		desired: desired, log: log, ended: make(chan struct{}), stopping: map[plan.NodeName]bool{},
		peers: peer.NewClient(nil), data: data{home: topology.DataPath, node: string(desired.Self)},
	}
	a.tools = rabbitmq.LocalTools{Start: a.reaper.Start, Wait: a.reaper.Wait}
	a.rabbit = rabbitmq.ForAgent(cookie, a.tools, nil)
	a.store.set(peer.Preparing, "")
	a.agentCheck = newAgentCheckHandler(a.readiness)
	return a
}

// errNotUp is the error of a run that was stopped before RabbitMQ was up. Another version may have written
// the data, so the container must not look as if the node had run with them.
var errNotUp = errors.New("stopped before RabbitMQ was up")

// errRestoring is the error of a run on a volume that a restore has not finished.
var errRestoring = errors.New("a restore of this node's data is not finished: run `warren restore` again")

// errEnded is the error of a run in which RabbitMQ ended by itself. That is a failure whatever the exit
// status is: 3.10 reports success when it could not boot.
var errEnded = errors.New("RabbitMQ ended by itself")

// Run runs the node until stop is closed or a backup asks for a pause, and then stops it. An error means that
// RabbitMQ did not come up, or ended by itself. The engine starts the container again, unless it was told to
// stop it.
func (a *Agent) Run(ctx context.Context, stop <-chan struct{}) error {
	if !missing(topology.RestoringPath) {
		return errRestoring
	}
	// What a reset has left is no data. With them, RabbitMQ might found a second cluster, or vote with empty
	// replicas.
	if a.data.wereReset() {
		if err := a.setDataAside("this node was reset"); err != nil {
			return err
		}
	}
	if err := os.RemoveAll(topology.StopAllPath); err != nil { // It was meant for the last run.
		return err
	}
	go a.reaper.Reap()
	go a.listen(ctx)
	go a.probeSilentNode(ctx)
	go a.serve(ctx)
	go a.exportClusterMetrics(ctx)
	if err := a.start(ctx, stop); err != nil {
		return err
	}
	select {
	case <-stop:
		a.stop(ctx)
		if !a.up.Load() {
			return errNotUp
		}
		return nil
	case backup := <-a.pauseRequests(ctx):
		a.log.Info("stopping for a backup")
		a.stop(ctx)
		hold(backup, pauseTimeout, stop)
		return nil
	case <-a.ended:
		if !a.up.Load() {
			a.restartFirstBoot()
		}
		return fmt.Errorf("%w: %w", errEnded, a.err)
	}
}

// restartFirstBoot makes the next boot a first one, if this one was and has failed.
func (a *Agent) restartFirstBoot() {
	aside, err := a.data.restartFirstBoot()
	if err != nil {
		a.log.Warn("can't move what a failed first boot has left", "error", err)
	} else if aside != "" {
		a.log.Info("the first boot failed: its files were moved, the next boot starts without them", "to", aside)
	}
}

// start settles what has to be settled and starts RabbitMQ, unless stop is closed before.
func (a *Agent) start(ctx context.Context, stop <-chan struct{}) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-stop:
			cancel()
		case <-ctx.Done():
		}
	}()
	if !a.awaitCertificate(ctx) {
		return nil // it is to stop before it has started
	}
	desired := a.desired
	desired.Scope = plan.ScopeStart
	decision, err := a.loop(func() plan.Desired { return desired }).Run(ctx, plan.StartNode, plan.FoundCluster)
	if err != nil {
		return nil // it is to stop before it has started
	}
	if a.server == nil {
		return fmt.Errorf("%s does not start: %s", desired.Self, refusals(decision))
	}
	go a.recordIdentity(ctx)
	return nil
}

// awaitCertificate waits until the join job has handed over the certificates that the node's configuration
// names, if the stack has TLS: RabbitMQ does not start without them. They stay in their volume when the job
// has ended. It returns false if ctx ends before.
func (a *Agent) awaitCertificate(ctx context.Context) bool {
	const tryEvery = 200 * time.Millisecond
	if _, err := os.Stat(topology.TLSPath); err != nil {
		return true
	}
	for {
		missing := missingFrom(topology.TLSPath, topology.RabbitMQConfPath, topology.InterNodeOptionsPath)
		if missing == "" {
			a.store.set(peer.Preparing, "")
			return true
		}
		a.store.set(peer.Preparing, fmt.Sprintf("%s waits for the certificates that its join job has: "+
			"%s is not there", a.desired.Self, missing))
		if wait.Sleep(ctx, tryEvery) != nil {
			return false
		}
	}
}

func (a *Agent) loop(desired func() plan.Desired) *reconcile.Loop {
	return &reconcile.Loop{
		Observer: observe.New(a.rabbit, localFirst{a}, a.desired.Names()),
		Actor:    &reconcile.Executor{RabbitMQ: a.rabbit, Tools: a.tools, Host: a},
		Desired:  desired,
		Log:      a.log,
	}
}

func refusals(decision plan.Decision) string {
	text := "nothing is left to do"
	for i, r := range decision.Refusals {
		if i == 0 {
			text = ""
		}
		text += "\n  - " + r.Text()
	}
	return text
}

// recordIdentity notes which cluster the node is in: as soon as it is up, and then from time to time.
func (a *Agent) recordIdentity(ctx context.Context) {
	ctx = context.WithoutCancel(ctx)
	for pause := time.Second; wait.Sleep(ctx, pause) == nil; {
		id, err := a.rabbit.Identity(ctx, string(a.desired.Self))
		if err != nil {
			continue
		}
		pause = identityInterval
		a.up.Store(true)
		if err := a.data.recordIdentity(id); err != nil {
			a.log.Warn("can't note which cluster the node is in", "error", err)
		}
	}
}

// Start starts RabbitMQ.
func (a *Agent) Start(context.Context) error {
	script, err := erlang.ModulesScript(cmp.Or(os.Getenv(topology.ModulesVariable), "{}"))
	if err != nil {
		return err
	}
	return a.startServer(script)
}

// startupScriptPath is the Erlang script that the node runs when it has booted.
const startupScriptPath = topology.RunPath + "/startup.erl"

// startServer starts RabbitMQ with a script of [erlang.StartupScript].
func (a *Agent) startServer(startupScript string) error {
	if err := os.WriteFile(startupScriptPath, []byte(startupScript), 0o600); err != nil {
		return err
	}
	if dropped, err := a.data.dropEmptyFlags(a.desired.Series); err != nil {
		return err
	} else if dropped {
		a.log.Warn("the file with the enabled feature flags was empty, and is written again")
	}
	// No context ends it: it is stopped, and never killed.
	server := exec.CommandContext(context.Background(), "rabbitmq-server")
	server.Env = append(os.Environ(), pluginsEnvironment("/")...)
	server.Env = append(server.Env, topology.ErlangArgsVariable+"="+os.Getenv(topology.ErlangArgsVariable)+" "+
		erlang.StartupArguments(startupScriptPath))
	server.Stdout, server.Stderr = os.Stdout, os.Stderr
	if err := a.reaper.Start(server); err != nil {
		return err
	}
	a.server = server
	a.store.set(peer.Running, "")
	go func() {
		a.err = a.reaper.Wait(server)
		close(a.ended)
	}()
	return nil
}

// Stop stops RabbitMQ and its Erlang virtual machine.
func (a *Agent) Stop(ctx context.Context) error {
	if err := a.server.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	select {
	case <-a.ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("RabbitMQ has not stopped: %w", context.Cause(ctx))
	}
}

// SetDataAside moves the node's data to another place on its volume.
func (a *Agent) SetDataAside(context.Context) error {
	return a.setDataAside("the cluster has removed this node")
}

func (a *Agent) setDataAside(why string) error {
	aside, err := a.data.setAside(time.Now())
	if err == nil {
		a.log.Info(why+": its old data were moved and may be deleted", "to", aside)
	}
	return err
}

// peerTimeout is how long a node that was told to stop waits for others.
func (a *Agent) peerTimeout() time.Duration {
	if a.othersBoot.Load() {
		return waitForBoot
	}
	return waitForOthers
}

// stop takes the node out of service and stops it.
func (a *Agent) stop(ctx context.Context) {
	if a.server == nil {
		return
	}
	a.store.set(peer.Stopping, "")
	start := time.Now()
	if clusterStops() || a.allStop(ctx) {
		a.log.Info(errAllStop.Error())
		a.stopServer(ctx, start)
		return
	}
	// The others may be told to stop a little later. That interrupts whatever this node is doing, because a look
	// at the cluster or a drain can hang for a minute once the majority is gone.
	deciding, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	go func() {
		for wait.Sleep(deciding, 250*time.Millisecond) == nil {
			if a.allStop(deciding) {
				interrupt(errAllStop)
			}
		}
	}()
	err := a.drainAndStop(deciding, start)
	if errors.Is(context.Cause(deciding), errAllStop) {
		a.log.Info(errAllStop.Error())
	} else if err != nil {
		a.log.Warn("stopping anyway", "error", err)
	}
	a.stopServer(ctx, start)
}

var errAllStop = errors.New("all nodes stop: stopping without draining")

// drainAndStop follows the planner until RabbitMQ has stopped, for a stop that began at start.
func (a *Agent) drainAndStop(ctx context.Context, start time.Time) error {
	a.awaitLoadBalancers(ctx)
	ctx, cancel := context.WithDeadline(ctx, start.Add(StopTimeout-shutdownTime))
	defer cancel()
	desired := func() plan.Desired {
		d := a.desired
		d.Scope = plan.ScopeStop
		d.CameUp = a.up.Load()
		d.OutOfTime = time.Since(start) > a.peerTimeout()
		return d
	}
	if _, err := a.loop(desired).Run(ctx, plan.StopNode); err != nil {
		return err
	}
	select {
	case <-a.ended:
		return nil
	default:
		return errors.New("nothing stopped RabbitMQ")
	}
}

// stopServer stops RabbitMQ, if that has not been done, and says how long it has taken since start.
func (a *Agent) stopServer(ctx context.Context, start time.Time) {
	select {
	case <-a.ended:
	default:
		if err := a.Stop(ctx); err != nil {
			a.log.Error("RabbitMQ does not stop", "error", err)
		}
	}
	a.log.Info("stopped", "after", time.Since(start).Round(100*time.Millisecond).String())
}
