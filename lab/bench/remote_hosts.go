package bench

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"time"

	"warren/internal/testimage"
	"warren/lab/hosts"
	"warren/topology"
)

// These are the row names of the remote-hosts benchmark.
const (
	rowOneEngine = "one engine"
	rowOverSSH   = "three hosts over SSH"
)

// hostDelay is the round-trip time between any two machines, including this machine.
const hostDelay = 20 * time.Millisecond

// everydayCommands lists the warren commands that the remote-hosts benchmark measures.
var everydayCommands = []struct {
	name   string
	metric Metric
}{
	{"status", Metric{Name: "warren status", Unit: Seconds}},
	{"up", Metric{Name: "warren up, no changes", Unit: Seconds}},
}

// remoteHosts compares the duration of everyday commands on several hosts with their duration on one engine.
func remoteHosts() Benchmark {
	benchmark := Benchmark{
		Name: "remote-hosts",
		Description: fmt.Sprintf("Duration of everyday commands for a stack on this machine's engine, and for a "+
			"stack on three simulated hosts that are reached over SSH, with a round-trip time of %s. Every command "+
			"has to log in to the hosts again.", hostDelay),
		Variants: []Variant{{Name: variantWarren, Measure: measureRemoteHosts}},
		Baseline: rowOneEngine,
		// The stacks are deployed once, and the commands are repeated on them.
		Repetitions: 1,
	}
	for _, command := range everydayCommands {
		benchmark.Metrics = append(benchmark.Metrics, command.metric)
		benchmark.Targets = append(benchmark.Targets,
			Target{Row: rowOverSSH, Metric: command.metric.Name, Against: rowOneEngine, AtMost: 2})
	}
	return benchmark
}

func measureRemoteHosts(ctx context.Context, b *Bench) error {
	if os.Geteuid() != 0 {
		return skipError("simulated hosts require Linux and root: run this benchmark with sudo")
	}
	b.removeScratch(ctx) // The stack on one engine uses the same name and ports.

	b.logf("  deploying a stack on three simulated hosts")
	lab, err := hosts.Up(ctx, scratchName, netip.Prefix{}, 3)
	if err != nil {
		return err
	}
	defer b.cleanUp(ctx, lab.Down)
	if lab.Key == "" {
		return skipError("the simulated hosts have no SSH servers: install openssh-server")
	}
	remote, err := installOnHosts(ctx, lab)
	if err != nil {
		return err
	}
	defer os.RemoveAll(remote.dir)
	if err := remote.run(ctx, "up"); err != nil {
		return err
	}
	if err := lab.Delay(ctx, hostDelay); err != nil {
		return err
	}

	b.logf("  deploying a stack on one engine")
	local, err := newInstallation(ctx)
	if err != nil {
		return err
	}
	defer b.cleanUp(ctx, local.remove)
	if err := local.run(ctx, "up"); err != nil {
		return err
	}

	for range b.Repetitions {
		if err := b.measureEverydayCommands(ctx, rowOneEngine, local); err != nil {
			return err
		}
		if err := b.measureEverydayCommands(ctx, rowOverSSH, remote); err != nil {
			return err
		}
	}
	return nil
}

// installOnHosts returns an installation whose stack runs on the hosts of a lab, and reaches them over SSH.
func installOnHosts(ctx context.Context, lab *hosts.Lab) (installation, error) {
	if err := lab.Load(ctx, testimage.Reference(), topology.LocalHAProxyImage); err != nil {
		return installation{}, err
	}
	var list []topology.Host
	for _, h := range lab.Hosts {
		list = append(list, topology.Host{
			Name: h.Name, Zone: h.Name, Address: h.Address.String(), Engine: h.SSH, SSHOptions: lab.SSHOptions(),
		})
	}
	return newInstallation(ctx, list...)
}

// measureEverydayCommands runs each of everydayCommands once, and records their durations in a row.
func (b *Bench) measureEverydayCommands(ctx context.Context, row string, warren installation) error {
	durations := map[string]float64{}
	for _, command := range everydayCommands {
		began := time.Now()
		if err := warren.run(ctx, command.name); err != nil {
			return err
		}
		durations[command.metric.Name] = time.Since(began).Seconds()
	}
	b.record(Sample{Row: row, Values: durations})
	return nil
}
