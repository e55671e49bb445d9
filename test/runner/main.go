// Command runner runs the tests that need real clusters. It is started by tools/cluster-tests, which
// documents the arguments. Each test declares its own tier, and whether it uses the shared stack; see
// directivePrefix.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"warren/internal/testimage"
	"warren/test/livestack"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "tools/cluster-tests:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	tests, err := findTests(".")
	if err != nil {
		return err
	}
	if err := testimage.Prepare(ctx); err != nil {
		return err
	}
	if err := livestack.Prepare(ctx); err != nil {
		return err
	}
	if slices.ContainsFunc(args, isPackage) {
		return runPackages(ctx, selectPackages(tests, args))
	}
	return runSuite(ctx, tests, args)
}

func isPackage(arg string) bool { return strings.HasPrefix(arg, "./") }

// packageRun describes a run of whole packages with `go test`, whose results are not recorded.
type packageRun struct {
	// standalone lists the packages that deploy their own stacks, and shared lists those that use the shared
	// stack.
	standalone, shared []string
	// flags are passed to `go test`.
	flags []string
}

// selectPackages selects the packages that are named in args. All other arguments are flags for `go test`.
func selectPackages(tests []clusterTest, args []string) packageRun {
	var run packageRun
	for _, arg := range args {
		pkg := strings.TrimSuffix(arg, "/")
		needsSharedStack := func(t clusterTest) bool { return t.pkg() == pkg && t.usesSharedStack }
		switch {
		case !isPackage(arg):
			run.flags = append(run.flags, arg)
		case slices.ContainsFunc(tests, needsSharedStack):
			run.shared = append(run.shared, importPath(pkg))
		default:
			run.standalone = append(run.standalone, importPath(pkg))
		}
	}
	return run
}

// runPackages runs the standalone packages, and then the packages that use the shared stack. A failure in
// one package does not prevent the others from running.
func runPackages(ctx context.Context, run packageRun) error {
	var standaloneErr error
	if len(run.standalone) > 0 {
		standaloneErr = goTest(ctx, slices.Concat(run.standalone, run.flags), nil)
	}
	if len(run.shared) == 0 || ctx.Err() != nil {
		return standaloneErr
	}

	fmt.Println("Deploying a shared stack.")
	env, remove, err := deploySharedStack(ctx)
	if err != nil {
		return errors.Join(standaloneErr, err)
	}
	// Run one package at a time, because they all inject faults into the same cluster.
	sharedErr := goTest(ctx, slices.Concat([]string{"-p", "1"}, run.shared, run.flags), env)
	return errors.Join(standaloneErr, sharedErr, remove())
}

// goTest runs `go test` with additional environment variables.
func goTest(ctx context.Context, args, env []string) error {
	args = slices.Concat([]string{"test", "-tags", "cluster", "-count=1", "-timeout", longTimeout}, args)
	if err := newCommand(ctx, os.Stdout, env, "go", args...).Run(); err != nil {
		return fmt.Errorf("go test: %w", err)
	}
	return nil
}

// deploySharedStack deploys a stack for the tests that have the directive "shared". It returns the
// environment variables that point a test to the stack, and a function that removes the stack.
func deploySharedStack(ctx context.Context) (env []string, remove func() error, err error) {
	stack, err := livestack.DeploySharedStack(ctx)
	if err != nil {
		return nil, nil, err
	}
	env = []string{livestack.OutputsVariable + "=" + stack.OutputsFile}
	return env, func() error { return stack.Remove(ctx) }, nil
}
