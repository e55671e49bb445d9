// Command runner runs the tests that need real clusters. It is started by tools/cluster-tests, which
// documents its arguments.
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

// standalonePackages lists the packages whose tests deploy their own clusters. All other packages share one
// cluster.
var standalonePackages = []string{
	"./topology/render", "./topology/monitoring", "./infra", "./infra/component", "./infra/preflight",
	"./internal/engine", "./lab/hosts", "./agent", "./operate/messages",
	"./infra/deploy", "./operate/dashboard", "./test/daytwo",
	"./test/alerts", "./test/hosts", "./test/tls", "./test/users", "./test/install", "./test/migrate",
	"./test/compare", "./test/firstrun", "./test/unattended", "./internal/datadir",
}

// defaultPackages lists the packages that are tested when none are named.
var defaultPackages = []string{
	"./topology/render", "./topology/monitoring", "./infra", "./infra/component", "./infra/deploy",
	"./lab/hosts", "./infra/preflight", "./test/install", "./test/compare", "./test/firstrun",
	"./clients", "./test/clients", "./operate/cluster", "./operate/doctor", "./verify/scenario",
	"./operate/messages", "./operate/movequeue",
}

// longPackages lists the packages that are tested with --long, which takes hours.
var longPackages = []string{
	"./topology/render", "./topology/monitoring", "./infra", "./agent", "./internal/engine",
	"./test/hosts", "./test/daytwo", "./test/alerts", "./test/tls",
	"./test/users", "./test/migrate", "./test/install", "./verify/fault", "./verify/scenario",
	"./definitions/live", "./operate/doctor", "./operate/dashboard", "./test/compare", "./test/firstrun",
	"./test/unattended", "./internal/datadir",
}

// longOnlyTests matches the tests that a run without package arguments skips, although they are in
// defaultPackages. They run with --long, or when their package is named on the command line. Including them
// would make the default run take more than an hour on a machine that is three times slower than average.
const longOnlyTests = "^(TestWorkloads|TestMonitoring|TestRefusedDeploymentsChangeNothing|" +
	"TestAPreviewOfAStoppedNodeChangesNothing|TestEveryMutantIsCaught|" +
	"TestClusterIsBrokenByACommand|TestAWrongPasswordIsReported|TestAMissingPermissionIsReported|" +
	"TestQueuesOfAKilledRunAreDeleted|TestSeededBugsAreFoundAndShrunk|TestRoundsLoseNothing|" +
	"TestFaultsAreDiagnosed|TestMishapsAreDiagnosedAndFixed|" +
	"TestBackupsOnOneEngine|TestBackupsOfQueuesAndDeadLetters|TestBackupsOfFiveNodes|" +
	"TestBackupsMoveToOtherHosts|TestBackupCostComparedWithRestartAndTar|TestARestoreAccountsForEveryMessage|" +
	"TestFirstRunOnThreeHosts|TestRecover|TestMigrationFromRabbitMQ4|TestCelery|" +
	"TestNodesRejectUnformattedWatermarks|TestSlowMachines|TestTrials|TestHostileCallersAndNames)$"

// defaultTimeout is the time after which `go test` aborts a package and prints its goroutines. It is
// several times the duration of the slowest package, but short enough for CI to still show the output.
const defaultTimeout = "45m"

// longTimeout replaces defaultTimeout with --long.
const longTimeout = "5h"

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

	standalone, shared, flags := splitArgs(args)
	var standaloneErr error
	if len(standalone) > 0 {
		printHeading("testing packages that deploy their own clusters: %s", strings.Join(standalone, " "))
		standaloneErr = goTest(ctx, slices.Concat(standalone, flags))
	}
	if len(shared) == 0 || ctx.Err() != nil {
		return standaloneErr
	}
	// Test the packages on the shared cluster even if a standalone package has failed, because finding their
	// failures in a second run would take hours.
	printHeading("testing packages on a shared cluster: %s", strings.Join(shared, " "))
	sharedErr := livestack.WithSharedStack(ctx, func(outputsFile string) error {
		// Test one package at a time, because they all inject faults into the same cluster.
		err := goTest(ctx, slices.Concat([]string{"-p", "1"}, shared, flags),
			livestack.OutputsVariable+"="+outputsFile)
		printHeading("removing the shared cluster")
		return err
	})
	return errors.Join(standaloneErr, sharedErr)
}

// splitArgs sorts the arguments into packages that deploy their own clusters, packages that share a
// cluster, and flags for `go test`.
func splitArgs(args []string) (standalone, shared, flags []string) {
	isPackage := func(arg string) bool { return strings.HasPrefix(arg, "./") }
	if len(args) > 0 && args[0] == "--long" {
		args = slices.Concat(longPackages, []string{"-timeout", longTimeout}, args[1:])
	} else if !slices.ContainsFunc(args, isPackage) {
		args = slices.Concat(defaultPackages, []string{"-short", "-skip", longOnlyTests}, args)
	}
	for _, arg := range args {
		switch {
		case !isPackage(arg):
			flags = append(flags, arg)
		case slices.Contains(standalonePackages, arg):
			standalone = append(standalone, arg)
		default:
			shared = append(shared, arg)
		}
	}
	return standalone, shared, flags
}

// goTest runs `go test`. It forwards an interrupt, so that the tests can remove what they have created.
func goTest(ctx context.Context, args []string, env ...string) error {
	args = slices.Concat([]string{"test", "-tags", "cluster", "-count=1", "-timeout", defaultTimeout}, args)
	if i := slices.Index(args, "./clients"); i >= 0 {
		args[i] = livestack.ModulePath + "/clients" // A package in another module needs its full import path.
	}
	command := exec.CommandContext(ctx, "go", args...)
	// `go test` ignores an interrupt while tests are running, so send it to the whole process group, which
	// includes the test binaries.
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGINT) }
	command.Env = append(os.Environ(), env...)
	command.Stdout = os.Stdout
	command.Stderr = os.Stderr
	if err := command.Run(); err != nil {
		return fmt.Errorf("go test: %w", err)
	}
	return nil
}

func printHeading(format string, args ...any) { fmt.Printf("\n== "+format+"\n", args...) }
