// Command runner runs the tests that need real clusters: tools/cluster-tests, which runs it, tells how.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"warren/test/livestack"
)

// own are the packages whose tests bring up clusters of their own. All others share one.
var own = []string{
	"./topology/render", "./topology/monitoring", "./infra", "./infra/component", "./infra/preflight",
	"./internal/engine", "./lab/hosts", "./agent", "./operate/messages",
	"./infra/deploy", "./operate/dashboard", "./test/daytwo",
	"./test/alerts", "./test/hosts", "./test/tls", "./test/users", "./test/install", "./test/migrate",
	"./test/compare", "./test/firstrun", "./test/unattended", "./internal/datadir",
}

// usual are the packages that are tested unless some are named.
var usual = []string{
	"./topology/render", "./topology/monitoring", "./infra", "./infra/component", "./infra/deploy",
	"./lab/hosts", "./infra/preflight", "./test/install", "./test/compare", "./test/firstrun",
	"./clients", "./test/clients", "./operate/cluster", "./operate/doctor", "./verify/scenario",
	"./operate/messages", "./operate/movequeue",
}

// long are the packages that are tested with --long, for hours.
var long = []string{
	"./topology/render", "./topology/monitoring", "./infra", "./agent", "./internal/engine",
	"./test/hosts", "./test/daytwo", "./test/alerts", "./test/tls",
	"./test/users", "./test/migrate", "./test/install", "./verify/fault", "./verify/scenario",
	"./definitions/live", "./operate/doctor", "./operate/dashboard", "./test/compare", "./test/firstrun",
	"./test/unattended", "./internal/datadir",
}

// onlyLong are tests of the usual packages that run only with --long, or if their package is named. With them
// the usual run would take more than an hour on a machine that is three times slower than most.
const onlyLong = "^(TestWorkloads|TestMonitoring|TestRefusedDeploymentsChangeNothing|" +
	"TestALookAtAStoppedNodeChangesNothing|TestEveryMutantIsCaught|" +
	"TestClusterIsBrokenByACommand|TestAWrongPasswordIsReported|TestAMissingPermissionIsReported|" +
	"TestQueuesOfAKilledRunAreDeleted|TestSeededBugsAreFoundAndShrunk|TestRoundsLoseNothing|" +
	"TestFaultsAreDiagnosed|TestMishapsAreDiagnosedAndFixed|" +
	"TestBackupsOnOneEngine|TestBackupsOfQueuesAndDeadLetters|TestBackupsOfFiveNodes|" +
	"TestBackupsMoveToOtherHosts|TestBackupsBesideRollAndTar|TestARestoreAccountsForEveryMessage|" +
	"TestFirstRunOnThreeHosts|TestRecover|TestMigrationFromRabbitMQ4|TestCelery|" +
	"TestNodesMisreadTheLimitsAsTheyAreWritten|TestSlowMachines|TestTrials|TestHostileCallersAndNames)$"

// hang is when `go test` gives up a package, and prints what its goroutines wait for. It is several times
// what the slowest package takes, and short enough for continuous integration to show the output.
const hang = "45m"

// longHang is the same with --long.
const longHang = "5h"

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "tools/cluster-tests:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := livestack.Prepare(ctx); err != nil {
		return err
	}
	alone, sharing, flags := split(args)
	var failed error
	if len(alone) > 0 {
		say("clusters of the tests' own: %s", strings.Join(alone, " "))
		failed = test(ctx, slices.Concat(alone, flags))
	}
	if len(sharing) == 0 || ctx.Err() != nil {
		return failed
	}
	// A failure does not keep the others from running: together they take hours.
	say("one cluster for the rest: %s", strings.Join(sharing, " "))
	return errors.Join(failed, livestack.Share(ctx, func(outputs string) error {
		// One package at a time, since they break the same cluster.
		err := test(ctx, slices.Concat([]string{"-p", "1"}, sharing, flags), livestack.OutputsVariable+"="+outputs)
		say("removing the cluster")
		return err
	}))
}

// split sorts arguments into packages with clusters of their own, packages that share one, and flags of `go
// test`.
func split(args []string) (alone, sharing, flags []string) {
	isFlag := func(arg string) bool { return !strings.HasPrefix(arg, "./") }
	if len(args) > 0 && args[0] == "--long" {
		args = slices.Concat(long, []string{"-timeout", longHang}, args[1:])
	} else if !slices.ContainsFunc(args, func(arg string) bool { return !isFlag(arg) }) {
		args = slices.Concat(usual, []string{"-short", "-skip", onlyLong}, args)
	}
	for _, arg := range args {
		switch {
		case isFlag(arg):
			flags = append(flags, arg)
		case slices.Contains(own, arg):
			alone = append(alone, arg)
		default:
			sharing = append(sharing, arg)
		}
	}
	return alone, sharing, flags
}

// test runs `go test`. An interrupt is passed on, so that tests remove what they have made.
func test(ctx context.Context, args []string, env ...string) error {
	args = slices.Concat([]string{"test", "-tags", "cluster", "-count=1", "-timeout", hang}, args)
	if i := slices.Index(args, "./clients"); i >= 0 {
		args[i] = livestack.Module + "/clients" // go finds another module's package only by its import path
	}
	command := exec.CommandContext(ctx, "go", args...)
	// `go test` itself ignores an interrupt while tests run: it is for these, which are in its process group.
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGINT) }
	command.Env = append(os.Environ(), env...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	if err := command.Run(); err != nil {
		return fmt.Errorf("go test: %w", err)
	}
	return nil
}

func say(format string, args ...any) { fmt.Printf("\n== "+format+"\n", args...) }
