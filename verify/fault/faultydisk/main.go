//go:build linux

// Command faultydisk mounts a simulated disk and injects faults into it:
//
//	faultydisk mount [--source NAME] BACKING TARGET               serve a disk until stopped or killed
//	faultydisk tell COMMAND                                       send a JSON command and print the report
//	faultydisk list                                               list the disks on the Docker host
//	faultydisk unmount TARGET                                     unmount a disk, even if its process is gone
//	faultydisk probe                                              exit with 0 if disks can be mounted
//
// TARGET is the mount point on the Docker host. BACKING is the directory in the container that stores the
// data. The command runs in a container that shares the host's PID namespace and has /dev/fuse,
// CAP_SYS_ADMIN and CAP_SYS_PTRACE. images/build adds it to the disktools image.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"warren/verify/fault/disk"
)

// socket is the path at which the container's disk accepts commands.
const socket = "/run/faultydisk"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "faultydisk:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	flags := pflag.NewFlagSet("faultydisk", pflag.ContinueOnError)
	source := flags.String("source", "faultydisk", "name of the disk in the mount table")
	if err := flags.Parse(args); err != nil {
		return err
	}
	args = flags.Args()
	switch {
	case len(args) == 3 && args[0] == "mount":
		return serve(ctx, args[1], args[2], *source)
	case len(args) == 2 && args[0] == "tell":
		return sendCommand(ctx, args[1])
	case len(args) == 1 && args[0] == "list":
		return printMounts()
	case len(args) == 2 && args[0] == "unmount":
		namespace, err := EngineNamespace()
		if err != nil {
			return err
		}
		return Unmount(args[1], namespace)
	case len(args) == 1 && args[0] == "probe":
		return probe()
	}
	return errors.New("usage: faultydisk mount [--source NAME] BACKING TARGET | tell COMMAND | " +
		"list | unmount TARGET | probe")
}

// serve mounts a disk and serves it until ctx is done or the disk is unmounted.
func serve(ctx context.Context, backing, target, source string) error {
	namespace, err := EngineNamespace()
	if err != nil {
		return err
	}
	// Make the mount of the backing directory private. If it were a shared mount, mounting the disk at the
	// target would propagate to it. The disk would then cover its own backing directory, and would deadlock.
	if err := unix.Mount("", backing, "", unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("making the mount at %s private: %w", backing, err)
	}
	d, err := disk.New(backing)
	if err != nil {
		return err
	}
	m, err := Mount(d, target, namespace, source)
	if err != nil {
		return errors.Join(err, d.Close())
	}
	listener, err := Listen(ctx, d, socket)
	if err != nil {
		return errors.Join(err, m.Close(), d.Close())
	}
	unmounted := make(chan struct{})
	go func() {
		m.Wait()
		close(unmounted)
	}()
	select {
	case <-unmounted:
	case <-ctx.Done():
		err = m.Close()
	}
	return errors.Join(err, listener.Close(), d.Close())
}

// sendCommand sends a JSON command to the disk that `faultydisk mount` serves in this container, and prints
// the disk's reply (its report) as JSON.
func sendCommand(ctx context.Context, text string) error {
	var cmd disk.Command
	if err := json.Unmarshal([]byte(text), &cmd); err != nil {
		return fmt.Errorf("parsing the command: %w", err)
	}
	report, err := Send(ctx, socket, cmd)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(report)
}

// printMounts prints the mounted disks as JSON.
func printMounts() error {
	namespace, err := EngineNamespace()
	if err != nil {
		return err
	}
	mounted, err := List(namespace)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(mounted)
}

// probe checks that the host's mount namespace can be entered, and that a disk can be mounted inside this
// container.
func probe() error {
	if _, err := EngineNamespace(); err != nil {
		return err
	}
	// Listing the mounts tests access to the host's mount namespace.
	if err := printMounts(); err != nil {
		return err
	}
	tempDir, err := os.MkdirTemp("", "faultydisk-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tempDir)
	backing, target := filepath.Join(tempDir, "backing"), filepath.Join(tempDir, "target")
	for _, dir := range []string{backing, target} {
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
	}
	d, err := disk.New(backing)
	if err != nil {
		return err
	}
	// The empty namespace selects this container's own mount namespace.
	m, err := Mount(d, target, "", "faultydisk-probe")
	if err != nil {
		return err
	}
	err = os.WriteFile(filepath.Join(target, "probe"), []byte("written"), 0o600)
	return errors.Join(err, m.Close())
}
