package node

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"warren/internal/peer"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
)

// diagnostics describes what a node is doing. The fields with a JSON name come from node_repair:diagnose/1.
type diagnostics struct {
	Booting bool `json:"booting"`
	// Busy is true if the node is computing, or is waiting for its disk.
	Busy bool `json:"busy"`
	// Waiting contains the stacks of the processes that are part of the boot.
	Waiting []string `json:"waiting"`
	// RaftIndex changes whenever a replica makes progress.
	RaftIndex int64 `json:"raftIndex"`
	// Peers lists the connected nodes.
	Peers []string `json:"peers"`
	// Memory is the number of bytes that the Erlang VM has allocated.
	Memory int64 `json:"memory"`

	// Err is set if the Erlang VM has not responded. Only Threads is known then.
	Err     error        `json:"-"`
	Threads threadStates `json:"-"`
}

// LogValue implements [slog.LogValuer].
func (d diagnostics) LogValue() slog.Value {
	if d.Err != nil {
		return slog.GroupValue(slog.Any("threads", d.Threads), slog.Any("error", d.Err))
	}
	return slog.GroupValue(
		slog.Bool("busy", d.Busy), slog.Int64("raftIndex", d.RaftIndex), slog.Any("peers", d.Peers),
		slog.Int64("memory", d.Memory), slog.String("waiting", strings.Join(d.Waiting, " | ")),
	)
}

// diagnose asks the node and the kernel what the node is doing.
func (a *Agent) diagnose(ctx context.Context) diagnostics {
	const timeout = 20 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var d diagnostics
	d.Err = erlang.Repair("diagnose", nil).Run(ctx, a.rabbit.Evaluator(string(a.desired.Self)), &d)
	d.Threads = vmThreads("/proc")
	return d
}

// isStranded reports whether a boot is waiting for the metadata store while no other node is connected.
func (d diagnostics) isStranded() bool {
	waitsForKhepri := func(stack string) bool { return strings.Contains(stack, "khepri_cluster:") }
	return len(d.Peers) == 0 && slices.ContainsFunc(d.Waiting, waitsForKhepri)
}

// connectToPeers ends the wait of a stranded node, if the other nodes are running. A booting node only
// connects to the members that its log names, and after the loss of its write-ahead log there may be none.
func (a *Agent) connectToPeers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, bootSampleInterval)
	defer cancel()
	var peers []string
	for _, name := range a.exchangePartners() {
		peers = append(peers, string(name))
	}
	if err := a.rabbit.Connect(ctx, string(a.desired.Self), peers); err != nil {
		a.log.Warn("cannot connect the booting node to the other nodes", "error", err)
	}
}

// threadStates counts the threads of a process by their state, which is a letter from proc_pid_stat(5).
type threadStates map[string]int

// idle reports whether every thread is known to be sleeping or stopped. A slow process has threads that are
// running or waiting for the CPU (R), or waiting for the disk (D).
func (t threadStates) idle() bool { return len(t) > 0 && t["R"] == 0 && t["D"] == 0 }

// stopped reports whether the process has been stopped by a signal.
func (t threadStates) stopped() bool { return t["T"] > 0 }

// vmThreads returns the states of the threads of RabbitMQ's Erlang VM, which it recognizes by the startup
// script on its command line. proc is the mount point of procfs. Files that vanish in the meantime are
// skipped.
func vmThreads(proc string) threadStates {
	states := threadStates{}
	commands, _ := filepath.Glob(proc + "/[0-9]*/cmdline") // Only an invalid pattern is an error.
	for _, path := range commands {
		command, err := os.ReadFile(path)
		if err != nil || !bytes.Contains(command, []byte(startupScriptPath)) {
			continue
		}
		threads, _ := filepath.Glob(filepath.Dir(path) + "/task/*/stat")
		for _, thread := range threads {
			stat, err := os.ReadFile(thread)
			if err != nil {
				continue
			}
			// The state follows the thread's name, which is in parentheses.
			if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) > 0 {
				states[string(fields[0])]++
			}
		}
	}
	return states
}

// bootTracker detects a boot that is standing still. The zero value is ready to use.
type bootTracker struct {
	last diagnostics
	// unchanged is the number of consecutive samples that have shown no progress.
	unchanged int
}

// add records a sample of the boot.
func (t *bootTracker) add(next diagnostics) {
	if standsStill(t.last, next) {
		t.unchanged++
	} else {
		t.unchanged = 0
	}
	t.last = next
}

// standsStill reports whether two samples prove that a boot has made no progress. A missing response
// proves nothing, because rabbitmqctl itself may be too slow.
func standsStill(before, after diagnostics) bool {
	return after.Err == nil && after.Booting && !after.Busy && after.RaftIndex == before.RaftIndex &&
		slices.Equal(after.Waiting, before.Waiting)
}

// problem describes the boot as a problem, which is only confirmed if the boot has been standing still.
func (t *bootTracker) problem() problem {
	p := problem{Problem: peer.Problem{Kind: peer.BootStalled}, Sightings: t.unchanged}
	if len(t.last.Waiting) > 0 {
		p.Detail = t.last.Waiting[0]
	}
	if t.last.Err == nil && len(t.last.Peers) == 0 {
		p.Obstacle = "the node is not connected to any other node"
	}
	return p
}

// bootSampleInterval is the time between two samples of a slow boot.
const bootSampleInterval = 20 * time.Second

// watchBoots logs where a slow boot is waiting, and tracks its progress, until ctx is done. RabbitMQ also
// boots after `rabbitmqctl start_app`.
func (a *Agent) watchBoots(ctx context.Context) {
	var tracker bootTracker
	wasBooting := false
	for wait.Sleep(ctx, bootSampleInterval) == nil {
		booting := a.isBooting()
		// A sample costs CPU time, which a boot of normal length should not have to share.
		if booting && wasBooting {
			sample := a.diagnose(ctx)
			tracker.add(sample)
			if sample.Booting || sample.Err != nil {
				a.log.Warn("the boot is slow", "node", sample)
			}
			if sample.isStranded() {
				a.connectToPeers(ctx)
			}
		} else {
			tracker = bootTracker{}
		}
		wasBooting = booting
		a.health.mu.Lock()
		a.health.boot = tracker
		a.health.mu.Unlock()
	}
}

// isBooting reports whether RabbitMQ is booting. The inspections only begin after the first boot.
func (a *Agent) isBooting() bool {
	state := a.healthState().Inspection.State
	return state == appBooting || (state == "" && !a.hasBooted.Load())
}
