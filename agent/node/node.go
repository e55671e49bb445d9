// Package node implements the agent that runs a RabbitMQ node, as the entry point of the node's container.
// Before starting RabbitMQ, the agent makes the decisions that RabbitMQ cannot make itself, such as whether
// an empty node may form a cluster. It records which cluster the node is in, restarts the parts of the node
// that have stopped, and takes the node out of service before stopping it.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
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
	// StopTimeout is how long a node may take to stop before the Docker engine kills it.
	StopTimeout = topology.NodeStopTimeout
	// peerWaitTimeout is how long a stopping node waits for other nodes before it stops anyway. It is short
	// enough for `docker stop` with a timeout of one minute. The rest of StopTimeout is for slow machines, on
	// which draining and stopping have each taken half a minute.
	peerWaitTimeout = 30 * time.Second
	// bootingPeerWaitTimeout replaces peerWaitTimeout while another node is booting. A boot has taken 46 s on
	// a slow machine. The timeout is 90 s, which leaves 30 s for the drain before the shutdown must begin.
	bootingPeerWaitTimeout = StopTimeout - shutdownTime - 30*time.Second
	// shutdownTime is the part of StopTimeout that is reserved for RabbitMQ's shutdown, however long the drain
	// or the observation of a cluster with many queues takes.
	shutdownTime = time.Minute
	// identityInterval is the time between checks of which cluster the node is in.
	identityInterval = 5 * time.Second
)

// Agent runs one node.
type Agent struct {
	// desired contains the name of this node and the list of seeds, which are the nodes that may form a new
	// cluster.
	desired plan.Desired
	rabbit  *rabbitmq.Client
	tools   rabbitmq.LocalTools
	// peers is the client for the agents of other nodes.
	peers *peer.Client
	// store contains the agent's current phase and the metrics that it exports.
	store statusStore
	data  nodeData
	log   *slog.Logger

	// roster tells whether the node has been replaced. Agents sign what they tell each other about it with
	// cookie. firstExchange is closed once the other agents have been asked.
	roster        *roster
	cookie        string
	firstExchange chan struct{}

	// reaper starts child processes and reaps orphaned ones.
	reaper reconcile.Reaper
	// server is the rabbitmq-server process. It is nil until RabbitMQ has been started.
	server *exec.Cmd
	// exited is closed when that process has exited. exitErr then contains the result of waiting for it.
	exited  chan struct{}
	exitErr error

	// health tracks the node's periodic health reports, which are called pulses.
	health health
	// agentCheck responds to HAProxy's agent checks.
	agentCheck *agentCheckHandler
	// hasBooted is true once RabbitMQ has finished booting.
	hasBooted atomic.Bool

	mu sync.Mutex
	// stoppingPeers contains the other nodes that have reported that they are stopping, since this node was
	// asked to stop.
	stoppingPeers map[plan.NodeName]bool
	// peerBooting is true if another node was seen booting after this node was asked to stop.
	peerBooting atomic.Bool
}

// New returns the agent for the node desired.Self. desired.Nodes must contain the seeds and the node
// itself.
func New(desired plan.Desired, cookie string, log *slog.Logger) *Agent {
	a := &Agent{
		desired:       desired,
		log:           log,
		exited:        make(chan struct{}),
		stoppingPeers: map[plan.NodeName]bool{},
		peers:         peer.NewClient(nil),
		data:          nodeData{volumePath: topology.DataPath, node: string(desired.Self)},
		cookie:        cookie,
		firstExchange: make(chan struct{}),
	}
	a.roster = newRoster(a.data.rosterFile(), a.data.node)
	a.tools = rabbitmq.LocalTools{Start: a.reaper.Start, Wait: a.reaper.Wait}
	a.rabbit = rabbitmq.ForAgent(cookie, a.tools, nil)
	a.store.setPhase(peer.Preparing, "")
	a.agentCheck = newAgentCheckHandler(a.readiness)
	return a
}

// errNotUp is returned if the agent is stopped before RabbitMQ has booted. The node's data may have been
// written by another RabbitMQ version. The container must exit with a failure, because a successful exit
// would suggest that the version in this container has run on that data.
var errNotUp = errors.New("stopped before RabbitMQ was up")

// errRestoring is returned if the volume contains an unfinished restore.
var errRestoring = errors.New("a restore of this node's data is not finished: run `warren restore` again")

// errExited is returned if RabbitMQ exits without being asked to. This is a failure regardless of the exit
// status, because RabbitMQ 3.10 reports success even if it could not boot.
var errExited = errors.New("RabbitMQ exited unexpectedly")

// Run runs the node until stop is closed or a backup requests a pause, and then stops it. It returns an
// error if RabbitMQ did not come up, exited unexpectedly, or must be restarted as a repair. The Docker engine
// restarts the container afterwards, unless the container was stopped deliberately.
func (a *Agent) Run(ctx context.Context, stop <-chan struct{}) error {
	if !isMissing(topology.RestoringPath) {
		return errRestoring
	}
	if err := a.loadRecords(); err != nil {
		return err
	}
	// The files left by a reset do not count as data. If RabbitMQ started on them, it could form a second
	// cluster or vote with empty replicas.
	if a.data.wasReset() {
		if err := a.setDataAside("this node was reset"); err != nil {
			return err
		}
	}
	// `warren stop --all` creates this file just before it stops the container. If the file exists now, it is
	// left over from the previous run.
	if err := os.RemoveAll(topology.StopAllPath); err != nil {
		return err
	}

	supervisor := newSupervisor(a)
	go a.reaper.Reap()
	go a.receivePulses(ctx)
	go a.probeSilentNode(ctx)
	go a.serve(ctx)
	go a.exportClusterMetrics(ctx)
	go a.followIncarnations(ctx, a.firstExchange)
	if err := a.start(ctx, stop); err != nil {
		return err
	}
	if a.server == nil && a.roster.isReplaced() {
		return a.stayOut(stop)
	}

	restart := make(chan peer.ProblemKind, 1)
	go a.followInspections(ctx)
	go a.watchBoots(ctx)
	go supervisor.run(ctx, restart)

	select {
	case <-a.roster.replaced:
		return errReplaced // The exit kills RabbitMQ at once. The agent then starts again, and stays out.
	case reason := <-restart:
		return a.exitForRepair(ctx, reason)
	case <-stop:
		a.stop(ctx)
		if !a.hasBooted.Load() {
			return errNotUp
		}
		return nil
	case backup := <-a.listenForPauseRequest(ctx):
		if err := a.stopForBackup(ctx); err != nil {
			return err
		}
		holdPause(backup, pauseTimeout, stop)
		return nil
	case <-a.exited:
		if !a.hasBooted.Load() {
			a.discardFirstBoot()
		}
		return fmt.Errorf("%w: %w", errExited, a.exitErr)
	}
}

// discardFirstBoot moves away the files of a failed first boot, so that the next boot starts from scratch.
func (a *Agent) discardFirstBoot() {
	destination, err := a.data.discardFirstBoot()
	if err != nil {
		a.log.Warn("cannot move the files of the failed first boot", "error", err)
	} else if destination != "" {
		a.log.Info("the first boot failed: its files were moved, and the next boot starts without them", "to",
			destination)
	}
}

// hasBootedPath exists once RabbitMQ has booted in this container. The file is not on the volume, so it keeps
// a container of the first deployment from forming a second cluster after all volumes have been emptied.
const hasBootedPath = topology.RunPath + "/has-booted"

// start runs the planner's actions until RabbitMQ has started. It returns nil without starting RabbitMQ if
// stop is closed first, or if the node has been replaced.
func (a *Agent) start(ctx context.Context, stop <-chan struct{}) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-stop:
			cancel()
		case <-a.roster.replaced:
			cancel()
		case <-ctx.Done():
		}
	}()
	if !a.awaitCertificate(ctx) {
		return nil // The agent was stopped before RabbitMQ started.
	}
	if err := a.handleLostFiles(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	desired := a.desired
	desired.Scope = plan.ScopeStart
	desired.StackHadData = desired.StackHadData || !isMissing(hasBootedPath)
	decision, err :=
		a.loop(func() plan.Desired { return desired }).Run(ctx, plan.StartNode, plan.BootstrapCluster)
	if err != nil {
		return nil // The agent was stopped before RabbitMQ started.
	}
	if a.server == nil {
		return fmt.Errorf("%s cannot start: %s", desired.Self, describeRefusals(decision))
	}
	go a.recordIdentity(ctx)
	return nil
}

// awaitCertificate waits until the join job has installed the certificates that the node's configuration
// refers to, because RabbitMQ cannot start without them. They remain in the shared volume after the job has
// exited. It returns true immediately for a stack without TLS, and false if ctx is done first.
func (a *Agent) awaitCertificate(ctx context.Context) bool {
	const pollInterval = 200 * time.Millisecond
	if _, err := os.Stat(topology.TLSPath); err != nil {
		return true
	}
	for {
		missing := firstMissingFile(topology.TLSPath, topology.RabbitMQConfPath, topology.InterNodeOptionsPath)
		if missing == "" {
			a.store.setPhase(peer.Preparing, "")
			return true
		}
		reason := fmt.Sprintf("%s is waiting for its join job to install the certificates: %s is missing",
			a.desired.Self, missing)
		a.store.setPhase(peer.Preparing, reason)
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return false
		}
	}
}

// loop returns a control loop that observes the cluster and carries out the planner's actions from inside
// this node's container.
func (a *Agent) loop(desired func() plan.Desired) *reconcile.Loop {
	return &reconcile.Loop{
		Observer: observe.New(a.rabbit, statusReader{a}, a.desired.Names()),
		Actor:    &reconcile.Executor{RabbitMQ: a.rabbit, Tools: a.tools, LocalNode: a},
		Desired:  desired,
		Log:      a.log,
	}
}

func describeRefusals(decision plan.Decision) string {
	if len(decision.Refusals) == 0 {
		return "the planner has no further actions"
	}
	text := ""
	for _, r := range decision.Refusals {
		text += "\n  - " + r.Text()
	}
	return text
}

// recordIdentity records which cluster the node is in as soon as the node is up, and periodically after
// that.
func (a *Agent) recordIdentity(ctx context.Context) {
	ctx = context.WithoutCancel(ctx)
	for delay := time.Second; wait.Sleep(ctx, delay) == nil; {
		id, err := a.rabbit.Identity(ctx, string(a.desired.Self))
		if err != nil {
			continue
		}
		delay = identityInterval
		a.hasBooted.Store(true)
		if isMissing(hasBootedPath) {
			if err := os.WriteFile(hasBootedPath, nil, 0o600); err != nil {
				a.log.Warn("cannot record that the node has booted", "error", err)
			}
		}
		if err := a.data.recordIdentity(id); err != nil {
			a.log.Warn("cannot record which cluster the node is in", "error", err)
		}
	}
}

// Start starts the RabbitMQ process, with the Erlang modules of Warren that the environment lists. The
// control loop calls it, like Stop and SetDataAside, when the planner asks for that action.
func (a *Agent) Start(ctx context.Context) error {
	if err := a.claimName(ctx); err != nil {
		return err
	}
	scripts, err := erlang.ModulesScripts(cmp.Or(os.Getenv(topology.ModulesVariable), "{}"))
	if err != nil {
		return err
	}
	return a.startServer(scripts)
}

// These are the paths of the Erlang scripts that the node runs before and after it boots.
const (
	bootScriptPath    = topology.RunPath + "/boot.erl"
	startupScriptPath = topology.RunPath + "/startup.erl"
)

// installScripts writes the scripts to files, and returns the environment that makes RabbitMQ run them.
func installScripts(scripts erlang.NodeScripts) (environment []string, err error) {
	arguments := os.Getenv(topology.ErlangArgsVariable)
	if scripts.BeforeBoot != "" {
		if err := os.WriteFile(bootScriptPath, []byte(scripts.BeforeBoot), 0o600); err != nil {
			return nil, err
		}
		arguments += " " + erlang.BootArguments(bootScriptPath)
		environment = append(environment, erlang.NoBootVariable+"=true")
	}
	if err := os.WriteFile(startupScriptPath, []byte(scripts.Startup), 0o600); err != nil {
		return nil, err
	}
	arguments += " " + erlang.StartupArguments(startupScriptPath)
	return append(environment, topology.ErlangArgsVariable+"="+arguments), nil
}

// startServer starts RabbitMQ with the given scripts.
func (a *Agent) startServer(scripts erlang.NodeScripts) error {
	scriptEnvironment, err := installScripts(scripts)
	if err != nil {
		return err
	}
	removed, err := a.data.removeEmptyFlagsFile(a.desired.Series)
	if err != nil {
		return err
	}
	if removed {
		a.log.Warn("the feature flags file was empty and will be recreated")
	}

	// The server is always stopped gracefully, so no context may kill it.
	server := exec.CommandContext(context.Background(), "rabbitmq-server")
	server.Env = slices.Concat(os.Environ(), pluginsEnvironment("/"), scriptEnvironment)
	server.Stdout, server.Stderr = os.Stdout, os.Stderr
	if err := a.reaper.Start(server); err != nil {
		return err
	}
	a.server = server
	a.store.setPhase(peer.Running, "")
	go func() {
		a.exitErr = a.reaper.Wait(server)
		close(a.exited)
	}()
	return nil
}

// Stop stops RabbitMQ and its Erlang VM at once, without taking the node out of service first.
func (a *Agent) Stop(ctx context.Context) error {
	if err := a.server.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	select {
	case <-a.exited:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("waiting for RabbitMQ to stop: %w", context.Cause(ctx))
	}
}

// SetDataAside moves the node's data to another directory on its volume.
func (a *Agent) SetDataAside(ctx context.Context) error {
	// The name may be missing from the cluster because its new owner is about to join.
	a.exchangeWithAll(ctx)
	if a.roster.isReplaced() {
		return errReplaced
	}
	return a.setDataAside("the cluster has removed this node")
}

func (a *Agent) setDataAside(reason string) error {
	destination, err := a.data.setAside(time.Now())
	if err != nil {
		return err
	}
	a.log.Info(reason+": its old data was moved and can be deleted", "to", destination)
	return nil
}

// currentPeerWaitTimeout returns how long a stopping node waits for other nodes.
func (a *Agent) currentPeerWaitTimeout() time.Duration {
	if a.peerBooting.Load() {
		return bootingPeerWaitTimeout
	}
	return peerWaitTimeout
}

// stop takes the node out of service and stops it.
func (a *Agent) stop(ctx context.Context) {
	if a.server == nil {
		return
	}
	a.store.setPhase(peer.Stopping, "")
	requestedAt := time.Now()
	if stopAllAnnounced() || a.allStopping(ctx) {
		a.log.Info(errAllStopping.Error())
		a.stopServer(ctx, requestedAt)
		return
	}
	// The other nodes may be asked to stop slightly later than this node. Keep checking for that, and skip the
	// rest of the drain if it happens, because an observation or a drain can hang for a minute once the
	// majority is gone.
	drainCtx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	go func() {
		for wait.Sleep(drainCtx, 250*time.Millisecond) == nil {
			if a.allStopping(drainCtx) {
				interrupt(errAllStopping)
			}
		}
	}()
	err := a.drainAndStop(drainCtx, requestedAt)
	if errors.Is(context.Cause(drainCtx), errAllStopping) {
		a.log.Info(errAllStopping.Error())
	} else if err != nil {
		a.log.Warn("stopping anyway", "error", err)
	}
	a.stopServer(ctx, requestedAt)
}

// errAllStopping is the reason for interrupting a drain when every other node is stopping too.
var errAllStopping = errors.New("all nodes stopping together: skipping the drain")

// drainAndStop runs the planner's actions until RabbitMQ has stopped. Its deadlines are measured from
// start, the time at which the stop was requested.
func (a *Agent) drainAndStop(ctx context.Context, start time.Time) error {
	a.awaitLoadBalancers(ctx)
	ctx, cancel := context.WithDeadline(ctx, start.Add(StopTimeout-shutdownTime))
	defer cancel()
	desired := func() plan.Desired {
		d := a.desired
		d.Scope = plan.ScopeStop
		d.HasBooted = a.hasBooted.Load()
		d.DeadlinePassed = time.Since(start) > a.currentPeerWaitTimeout()
		return d
	}
	if _, err := a.loop(desired).Run(ctx, plan.StopNode); err != nil {
		return err
	}
	select {
	case <-a.exited:
		return nil
	default:
		return errors.New("the planner finished without stopping RabbitMQ")
	}
}

// stopServer stops RabbitMQ if it is still running, and logs the time elapsed since start.
func (a *Agent) stopServer(ctx context.Context, start time.Time) {
	select {
	case <-a.exited:
	default:
		if err := a.Stop(ctx); err != nil {
			a.log.Error("cannot stop RabbitMQ", "error", err)
		}
	}
	a.log.Info("stopped", "after", time.Since(start).Round(100*time.Millisecond).String())
}
