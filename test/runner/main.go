// Command runner runs the tests that need real clusters. It is started by tools/cluster-tests, which
// documents the arguments. Each test declares its own tier, and whether it uses the shared stack; see
// directivePrefix.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"warren/test/livestack"
)

// packageTimeout is the time after which `go test` aborts a package. It is several times the duration of the
// slowest package in the short tier, but short enough for CI to still show the output.
const packageTimeout = "50m"

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "tools/cluster-tests:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	tests, err := findTests(ctx, ".")
	if err != nil {
		return err
	}
	if err := livestack.Prepare(ctx); err != nil {
		return err
	}
	if len(args) > 0 && args[0] == "--long" {
		return runLongSuite(ctx, tests, args[1:])
	}
	return runPackages(ctx, selectPackages(tests, args))
}

// packageRun describes a run of whole packages, whose results are not recorded.
type packageRun struct {
	// standalone lists the packages that deploy their own stacks, and shared lists those that use the shared
	// stack.
	standalone, shared []string
	// flags are passed to `go test`.
	flags []string
}

// selectPackages selects the packages that are named in args. If none are named, it selects the short tier.
// All other arguments are flags for `go test`.
func selectPackages(tests []clusterTest, args []string) packageRun {
	var run packageRun
	var packages []string
	for _, arg := range args {
		if strings.HasPrefix(arg, "./") {
			packages = append(packages, strings.TrimSuffix(arg, "/"))
		} else {
			run.flags = append(run.flags, arg)
		}
	}

	if len(packages) == 0 {
		var otherTiers []string
		for _, test := range tests {
			if test.tier != tierShort {
				otherTiers = append(otherTiers, test.name)
			} else if !slices.Contains(packages, test.pkg()) {
				packages = append(packages, test.pkg())
			}
		}
		skip := "^(" + strings.Join(otherTiers, "|") + ")$"
		run.flags = append([]string{"-short", "-skip", skip}, run.flags...)
	}

	for _, pkg := range packages {
		if slices.ContainsFunc(tests, func(t clusterTest) bool { return t.pkg() == pkg && t.usesSharedStack }) {
			run.shared = append(run.shared, pkg)
		} else {
			run.standalone = append(run.standalone, pkg)
		}
	}
	return run
}

// runPackages runs the standalone packages, and then the packages that use the shared stack. A failure in
// one package does not prevent the others from running.
func runPackages(ctx context.Context, run packageRun) error {
	var standaloneErr error
	if len(run.standalone) > 0 {
		printHeading("Tests that deploy their own clusters: %s", strings.Join(run.standalone, " "))
		standaloneErr = goTest(ctx, os.Stdout, slices.Concat(run.standalone, run.flags))
	}
	if len(run.shared) == 0 || ctx.Err() != nil {
		return standaloneErr
	}

	printHeading("Tests that share one cluster: %s", strings.Join(run.shared, " "))
	sharedErr := livestack.WithSharedStack(ctx, func(outputsFile string) error {
		// Run one package at a time, because they all inject faults into the same cluster.
		args := slices.Concat([]string{"-p", "1"}, run.shared, run.flags)
		err := goTest(ctx, os.Stdout, args, livestack.OutputsVariable+"="+outputsFile)
		printHeading("Removing the shared cluster")
		return err
	})
	return errors.Join(standaloneErr, sharedErr)
}

// goTest runs `go test` with additional environment variables. It forwards an interrupt, so that the tests
// can remove what they have created.
func goTest(ctx context.Context, output io.Writer, args []string, env ...string) error {
	args = slices.Concat([]string{"test", "-tags", "cluster", "-count=1", "-timeout", packageTimeout}, args)
	if i := slices.Index(args, "./clients"); i >= 0 {
		args[i] = livestack.ModulePath + "/clients" // A package in another module needs its full import path.
	}
	command := exec.CommandContext(ctx, "go", args...)
	// `go test` ignores an interrupt while tests are running, so send the signal to its whole process group.
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGINT) }
	command.Env = append(os.Environ(), env...)
	command.Stdout = output
	command.Stderr = output
	if err := command.Run(); err != nil {
		return fmt.Errorf("go test: %w", err)
	}
	return nil
}

func printHeading(format string, args ...any) { fmt.Printf("\n== "+format+"\n", args...) }
