package engine

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"warren/internal/wait"
)

const (
	// removalTimeout bounds the removal of a container that somebody else has begun, or that outlasts its
	// context. It is polled every removalInterval.
	removalTimeout  = time.Minute
	removalInterval = 100 * time.Millisecond
)

// Inspect returns what the engine knows of a container.
func (c *Client) Inspect(ctx context.Context, name string) (container.InspectResponse, error) {
	result, err := c.ContainerInspect(ctx, name, client.ContainerInspectOptions{})
	return result.Container, err
}

// Stats returns one sample of what a container uses.
func (c *Client) Stats(ctx context.Context, name string) (stats container.StatsResponse, err error) {
	result, err := c.ContainerStats(ctx, name, client.ContainerStatsOptions{})
	if err != nil {
		return stats, err
	}
	defer result.Body.Close()
	err = json.NewDecoder(result.Body).Decode(&stats)
	return stats, err
}

// Start starts a container; one that runs is left alone.
func (c *Client) Start(ctx context.Context, name string) error {
	_, err := c.ContainerStart(ctx, name, client.ContainerStartOptions{})
	return err
}

// Stop stops a container within the grace period that it was created with.
func (c *Client) Stop(ctx context.Context, name string) error {
	_, err := c.ContainerStop(ctx, name, client.ContainerStopOptions{})
	return err
}

// Kill sends a signal, such as "KILL" or "HUP", to the first process of a container.
func (c *Client) Kill(ctx context.Context, name, signal string) error {
	_, err := c.ContainerKill(ctx, name, client.ContainerKillOptions{Signal: signal})
	return err
}

// Remove removes a container, whatever it does, with its anonymous volumes. It succeeds if there is no such
// container. If somebody else is removing it already, Remove waits until it is gone.
func (c *Client) Remove(ctx context.Context, name string) error {
	_, err := c.ContainerRemove(ctx, name, client.ContainerRemoveOptions{Force: true, RemoveVolumes: true})
	if err == nil || cerrdefs.IsNotFound(err) {
		return nil
	}
	if !cerrdefs.IsConflict(err) { // which is "removal is already in progress"
		return fmt.Errorf("remove container %s: %w", name, err)
	}
	return wait.Within(ctx, removalTimeout, removalInterval, "the removal of a container",
		func(ctx context.Context) error {
			switch _, err := c.Inspect(ctx, name); {
			case cerrdefs.IsNotFound(err):
				return nil
			case err == nil:
				return fmt.Errorf("container %s is still there", name)
			default:
				return err
			}
		})
}

// Discard is Remove for a throw-away container: it is also removed when ctx has ended.
func (c *Client) Discard(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removalTimeout)
	defer cancel()
	return c.Remove(ctx, name)
}

// ReadFile returns a file of a container, which need not run.
func (c *Client) ReadFile(ctx context.Context, name, path string) ([]byte, error) {
	copied, err := c.CopyFromContainer(ctx, name, client.CopyFromContainerOptions{SourcePath: path})
	if err != nil {
		return nil, err
	}
	defer copied.Content.Close()
	archive := tar.NewReader(copied.Content)
	if _, err := archive.Next(); err != nil {
		return nil, err
	}
	return io.ReadAll(archive)
}

// File is a file for a container. It belongs to root.
type File struct {
	Path, Content string
	// Mode are its permissions. By default, everybody may read it.
	Mode int64
}

// CopyTo puts files into a container, which need not run.
func (c *Client) CopyTo(ctx context.Context, name string, files ...File) error {
	if len(files) == 0 {
		return nil
	}
	var packed bytes.Buffer
	archive := tar.NewWriter(&packed)
	for _, f := range files {
		header := tar.Header{
			Name: strings.TrimPrefix(f.Path, "/"), Mode: cmp.Or(f.Mode, 0o444), Size: int64(len(f.Content)),
			ModTime: time.Now(),
		}
		if err := archive.WriteHeader(&header); err != nil {
			return err
		}
		if _, err := io.WriteString(archive, f.Content); err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	_, err := c.CopyToContainer(ctx, name, client.CopyToContainerOptions{DestinationPath: "/", Content: &packed})
	return err
}

// Create creates a container without a name, with files in it, and returns its ID.
func (c *Client) Create(
	ctx context.Context, config *container.Config, host *container.HostConfig, files ...File,
) (id string, err error) {
	created, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{Config: config, HostConfig: host})
	if err != nil {
		return "", err
	}
	if err := c.CopyTo(ctx, created.ID, files...); err != nil {
		return "", errors.Join(err, c.Discard(ctx, created.ID))
	}
	return created.ID, nil
}

// ErrStart is the error of a container that was created and does not start: the engine lacks what it needs.
var ErrStart = errors.New("the container does not start")

// RunDetached creates a container and starts it. One that does not start is removed.
func (c *Client) RunDetached(
	ctx context.Context, config *container.Config, host *container.HostConfig, files ...File,
) (id string, err error) {
	if id, err = c.Create(ctx, config, host, files...); err != nil {
		return "", err
	}
	if err := c.Start(ctx, id); err != nil {
		return "", errors.Join(fmt.Errorf("%w: %w", ErrStart, err), c.Discard(ctx, id))
	}
	return id, nil
}

// Run runs a container to its end and removes it. An exit status other than 0 is no error.
func (c *Client) Run(
	ctx context.Context, config *container.Config, host *container.HostConfig, files ...File,
) (result Result, err error) {
	id, err := c.RunDetached(ctx, config, host, files...)
	if err != nil {
		return Result{}, err
	}
	defer func() { err = errors.Join(err, c.Discard(ctx, id)) }()

	exitCode, err := c.WaitForExit(ctx, id)
	if err != nil {
		return Result{}, err
	}
	var stdout, stderr strings.Builder
	err = c.CopyLogs(ctx, id, client.ContainerLogsOptions{}, &stdout, &stderr)
	return Result{exitCode, stdout.String(), stderr.String()}, err
}

// WaitForExit waits until a container is no longer running, and returns its exit status. It returns
// immediately if the container has already exited. For a container that was never started, the status is 0.
func (c *Client) WaitForExit(ctx context.Context, name string) (exitCode int, err error) {
	pending := c.ContainerWait(ctx, name, client.ContainerWaitOptions{})
	select {
	case result := <-pending.Result:
		return int(result.StatusCode), nil
	case err := <-pending.Error:
		return 0, err
	}
}

// Result is the exit status and the output of a command that has ended.
type Result struct {
	ExitCode       int
	Stdout, Stderr string
}

// Output is all that the command has printed, without space around it.
func (r Result) Output() string { return strings.TrimSpace(r.Stdout + r.Stderr) }

// Exec runs a command in a container and waits for its end. It runs in the root directory, because the
// container's own may be on a disk that is gone. An exit status other than 0 is no error. When ctx ends
// first, the command goes on in the container: the engine has no way to stop it.
func (c *Client) Exec(ctx context.Context, name string, command ...string) (Result, error) {
	return c.ExecWith(ctx, name, client.ExecCreateOptions{Cmd: command, WorkingDir: "/"})
}

// ExecWith is Exec with a user, an environment or a directory.
func (c *Client) ExecWith(
	ctx context.Context, name string, options client.ExecCreateOptions,
) (Result, error) {
	return c.exec(ctx, name, "", options)
}

// exec is ExecWith for a command that reads input from its standard input, unless input is empty.
func (c *Client) exec(
	ctx context.Context, name, input string, options client.ExecCreateOptions,
) (Result, error) {
	options.AttachStdin, options.AttachStdout, options.AttachStderr = input != "", true, true
	created, err := c.ExecCreate(ctx, name, options)
	if err != nil {
		return Result{}, err
	}
	attached, err := c.ExecAttach(ctx, created.ID, client.ExecAttachOptions{})
	if err != nil {
		return Result{}, err
	}
	defer attached.Close()
	// The stream is a hijacked connection, which knows nothing of ctx: close it when ctx ends.
	stop := context.AfterFunc(ctx, attached.Close)
	defer stop()
	if input != "" {
		go func() { // If this fails, the command has exited, and its exit status says why.
			_, _ = io.WriteString(attached.Conn, input)
			_ = attached.CloseWrite()
		}()
	}
	var stdout, stderr strings.Builder
	output := &io.LimitedReader{R: attached.Reader, N: maxExecOutput}
	if _, err := stdcopy.StdCopy(&stdout, &stderr, output); err != nil {
		return Result{}, cmp.Or(context.Cause(ctx), err)
	}
	if output.N == 0 {
		return Result{}, fmt.Errorf("a command in %s has printed more than %d MiB", name, maxExecOutput>>20)
	}
	ended, err := c.ExecInspect(ctx, created.ID, client.ExecInspectOptions{})
	return Result{ended.ExitCode, stdout.String(), stderr.String()}, err
}

// maxExecOutput bounds the output of a command, because a container can run code from an untrusted archive.
const maxExecOutput = 256 << 20

// CopyLogs copies both streams of a container that has no terminal, as far as the options select.
func (c *Client) CopyLogs(
	ctx context.Context, name string, options client.ContainerLogsOptions, stdout, stderr io.Writer,
) error {
	options.ShowStdout, options.ShowStderr = true, true
	stream, err := c.ContainerLogs(ctx, name, options)
	if err != nil {
		return err
	}
	defer stream.Close()
	_, err = stdcopy.StdCopy(stdout, stderr, stream)
	return err
}

// Logs returns the last lines of a container's log without space around them; all lines for 0.
func (c *Client) Logs(ctx context.Context, name string, lines int) (string, error) {
	var options client.ContainerLogsOptions
	if lines > 0 {
		options.Tail = strconv.Itoa(lines)
	}
	var log strings.Builder
	err := c.CopyLogs(ctx, name, options, &log, &log)
	return strings.TrimSpace(log.String()), err
}

// RunTethered starts a container that does nothing, for commands and copies. It is tethered to this process:
// when release is called or the process ends, also by SIGKILL, the engine removes it with its anonymous
// volumes. It sets the entry point and the standard input of config.
func (c *Client) RunTethered(
	ctx context.Context, config *container.Config, host *container.HostConfig,
) (id string, release func() error, err error) {
	config.Entrypoint, config.Cmd = []string{"cat"}, nil
	config.OpenStdin, config.StdinOnce, config.AttachStdin, host.AutoRemove = true, true, true, true
	if id, err = c.Create(context.WithoutCancel(ctx), config, host); err != nil {
		return "", nil, err
	}
	var input io.Closer = io.NopCloser(nil)
	release = func() error {
		defer input.Close()
		return c.Discard(ctx, id)
	}
	attached, err := c.ContainerAttach(ctx, id, client.ContainerAttachOptions{Stream: true, Stdin: true})
	if err == nil {
		input, err = attached.Conn, c.Start(ctx, id)
	}
	if err != nil {
		return "", nil, errors.Join(err, release())
	}
	return id, release, nil
}
