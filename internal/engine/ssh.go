package engine

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/docker/cli/cli/connhelper"
	"github.com/docker/cli/cli/connhelper/commandconn"
	"github.com/docker/cli/cli/connhelper/ssh"
	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"warren/internal/wait"
	"warren/topology"
)

// Every connection to an ssh:// engine is an ssh process, and a command opens many of them. Logging in takes
// about ten round trips, so connections that are opened at about the same time share one login, even if they
// belong to different processes of a command. See ControlMaster in ssh_config(5).

const (
	// sharingPeriod is how long new connections use the same login. It limits how long they can be sent to a
	// login that has died silently, such as when its host lost power. ssh's own ServerAliveInterval is not used
	// for that, because it would also end a long backup or restore after a brief network failure.
	sharingPeriod = 15 * time.Second
	// loginWait limits how long a connection waits to share a login that is still in progress.
	loginWait = 2 * time.Second
	// sshConfigTimeout limits `ssh -G`, which can query DNS or run commands from the user's configuration.
	sshConfigTimeout = 5 * time.Second
	// socketParent contains the directory for the control sockets. os.TempDir is not used, because its path on
	// macOS is too long for a socket.
	socketParent = "/tmp"
)

// sharingOption matches the names of the ssh options that control whether a login is shared.
var sharingOption = regexp.MustCompile(`(?i)control(master|path)`)

// sshClientOptions returns the options of a client that reaches its engine through the ssh command.
func sshClientOptions(host topology.Host) ([]client.Opt, error) {
	destination, err := ssh.ParseURL(host.Engine)
	if err != nil {
		return nil, err
	}
	socket := sync.OnceValue(func() string { return controlSocket(socketParent, destination, host.SSHOptions) })
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		helper, err := connhelper.GetConnectionHelperWithSSHOpts(host.Engine, joinLogin(ctx, host, socket()))
		if err != nil {
			return nil, err
		}
		conn, err := helper.Dialer(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return sshConn{conn}, nil
	}
	// The client needs a URL for its requests, but never resolves the host name in it.
	return []client.Opt{client.WithHost("http://docker.example.com"), client.WithDialContext(dial)}, nil
}

// LogIn logs in to the host of an ssh:// engine, so that the connections of the next few seconds can share
// the login. It does not connect to the engine, because that would start the docker command on the host. It
// does nothing for other engines.
func LogIn(ctx context.Context, host topology.Host) error {
	if !host.UsesSSH() {
		return nil
	}
	destination, err := ssh.ParseURL(host.Engine)
	if err != nil {
		return err
	}
	options := joinLogin(ctx, host, controlSocket(socketParent, destination, host.SSHOptions))
	// This runs ssh as package connhelper does: with the same timeout, and without access to the terminal.
	args := slices.Concat(options, []string{"-o", "ConnectTimeout=30", "-T"}, destination.Args("true"))
	conn, err := commandconn.New(ctx, "ssh", args...)
	if err != nil {
		return err
	}
	defer conn.Close()
	stopClosing := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stopClosing()
	_, err = io.Copy(io.Discard, conn)
	return err
}

// joinLogin returns the options for a new ssh process that shares the login behind a control socket. It
// first waits for that login if it is still in progress.
func joinLogin(ctx context.Context, host topology.Host, socket string) []string {
	expireLogin(socket)
	awaitPendingLogin(ctx, socket)
	// The user's options come first, because ssh uses the first value that it finds for each option.
	return slices.Concat(host.SSHOptions, sharingOptions(socket))
}

// expireLogin keeps new connections from using a login that is older than sharingPeriod, by removing its
// socket. The login's existing connections are not affected.
func expireLogin(socket string) {
	if info, err := os.Lstat(socket); err == nil && time.Since(info.ModTime()) > sharingPeriod {
		_ = os.Remove(socket) // An error means that another connection has just removed it.
	}
}

// loginDeadlines maps the path of a control socket to the time until which it is worth waiting for the login
// that this process has most recently started for it.
var loginDeadlines = struct {
	sync.Mutex
	bySocket map[string]time.Time
}{bySocket: map[string]time.Time{}}

// awaitPendingLogin waits for a control socket to appear if another connection of this process is logging in.
// Otherwise, it records that the caller is about to log in. Without this, all connections that are opened
// before the first login has finished would log in separately.
func awaitPendingLogin(ctx context.Context, socket string) {
	socketExists := func(context.Context) error {
		_, err := os.Lstat(socket)
		return err
	}
	if socket == "" || socketExists(ctx) == nil {
		return
	}

	loginDeadlines.Lock()
	remaining := time.Until(loginDeadlines.bySocket[socket])
	if remaining <= 0 {
		loginDeadlines.bySocket[socket] = time.Now().Add(loginWait)
	}
	loginDeadlines.Unlock()
	if remaining > 0 {
		// If the socket does not appear, the caller logs in itself.
		_ = wait.Within(ctx, remaining, 10*time.Millisecond, "the SSH login", socketExists)
	}
}

// sharingOptions returns the ssh options that share a login through a control socket. It returns nil if
// socket is empty.
func sharingOptions(socket string) []string {
	if socket == "" {
		return nil
	}
	// ControlPersist ends the login five seconds after its last connection has been closed.
	return []string{"-o", "ControlMaster=auto", "-o", "ControlPath=" + socket, "-o", "ControlPersist=5"}
}

// controlSocket returns the path of the control socket for a destination. It returns an empty string if the
// user's own configuration decides whether logins are shared, or if there is no safe place for the socket
// below parent. Warren then works without sharing, but more slowly.
func controlSocket(parent string, destination *ssh.Spec, userOptions []string) string {
	// The output of `ssh -G` does not show whether sharing has been turned off explicitly.
	if sharingOption.MatchString(strings.Join(userOptions, " ")) {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), sshConfigTimeout)
	defer cancel()
	// With -G, ssh prints the configuration that it would use for the destination, and does not connect.
	command := exec.CommandContext(ctx, "ssh", slices.Concat([]string{"-G"}, userOptions, destination.Args())...)
	command.WaitDelay = time.Second
	config, err := command.Output()
	if err != nil || bytes.Contains(config, []byte("\ncontrolpath ")) {
		return ""
	}
	directory, ok := privateDirectory(parent)
	if !ok {
		return ""
	}
	// A login is only shared within a session, such as a terminal or a systemd service. Otherwise, systemd would
	// break the connections of one command when it cleans up after another command.
	session, err := unix.Getsid(0)
	if err != nil {
		return ""
	}
	// The name depends on the whole configuration, because two hosts can have the same address if they are
	// behind different jump hosts.
	digest := sha256.Sum256(config)
	return filepath.Join(directory, fmt.Sprintf("%d-%x", session, digest[:8]))
}

// privateDirectory creates the user's directory for control sockets. It returns false unless only that user
// has access to it, because anyone who can create a socket there can impersonate a host.
func privateDirectory(parent string) (string, bool) {
	directory := filepath.Join(parent, fmt.Sprintf("warren-ssh-%d", os.Geteuid()))
	_ = os.Mkdir(directory, 0o700) // It usually exists already. Lstat detects any other failure.
	info, err := os.Lstat(directory)
	if err != nil {
		return "", false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return directory, ok && int(stat.Uid) == os.Geteuid() && info.Mode() == os.ModeDir|0o700
}

// sshConn is a connection through an ssh process.
type sshConn struct{ net.Conn }

// Close closes the connection in the background. A shared connection finishes closing only when the host has
// responded, so waiting for that would delay the timeout of a request to a host that is down.
func (c sshConn) Close() error {
	go func() { _ = c.Conn.Close() }()
	return nil
}

// CloseWrite closes the standard input of the ssh process. The Docker client uses it to end the input of a
// command that runs in a container.
func (c sshConn) CloseWrite() error {
	halfCloser, ok := c.Conn.(client.CloseWriter)
	if !ok {
		return fmt.Errorf("a connection of type %T cannot be closed for writing only", c.Conn)
	}
	return halfCloser.CloseWrite()
}
