package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/docker/cli/cli/connhelper/ssh"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/needs"
	"warren/topology"
)

// socketFor calls controlSocket with the real ssh command, but without its configuration files.
func socketFor(t *testing.T, parent, engine string, options ...string) string {
	t.Helper()
	needs.Program(t, "ssh")
	destination, err := ssh.ParseURL(engine)
	require.NoError(t, err)
	return controlSocket(parent, destination, append(options, "-F", "none"))
}

func TestOnlyConnectionsToTheSameHostShareALogin(t *testing.T) {
	parent := t.TempDir()
	socket := socketFor(t, parent, "ssh://root@192.0.2.1")
	require.NotEmpty(t, socket)
	assert.Equal(t, socket, socketFor(t, parent, "ssh://root@192.0.2.1"))

	assert.NotEqual(t, socket, socketFor(t, parent, "ssh://root@192.0.2.2"))
	assert.NotEqual(t, socket, socketFor(t, parent, "ssh://root@192.0.2.1:2222"))
	assert.NotEqual(t, socket, socketFor(t, parent, "ssh://operator@192.0.2.1"))
	assert.NotEqual(t, socket, socketFor(t, parent, "ssh://root@192.0.2.1", "-J", "bastion"))
}

func TestALoginIsOnlySharedForAShortTime(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "socket")
	require.NoError(t, os.WriteFile(socket, nil, 0o600))
	expireLogin(socket)
	assert.FileExists(t, socket)

	loggedIn := time.Now().Add(-sharingPeriod - time.Second)
	require.NoError(t, os.Chtimes(socket, loggedIn, loggedIn))
	expireLogin(socket)
	assert.NoFileExists(t, socket)
}

func TestConnectionsWaitForALoginThatIsInProgress(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "socket")
	synctest.Test(t, func(t *testing.T) {
		waitTime := func() time.Duration {
			start := time.Now()
			awaitPendingLogin(t.Context(), socket)
			return time.Since(start)
		}
		assert.Zero(t, waitTime(), "the first connection logs in")
		assert.Equal(t, loginWait, waitTime(), "the second connection waits, but that login fails")
		assert.Zero(t, waitTime(), "the third connection logs in again")

		time.AfterFunc(loginWait/4, func() { assert.NoError(t, os.WriteFile(socket, nil, 0o600)) })
		assert.Less(t, waitTime(), loginWait/2, "the fourth connection waits until that login has succeeded")
	})
}

func TestLogInOpensASharedLoginWithoutStartingDocker(t *testing.T) {
	// The fake ssh command prints a configuration when it is called with -G, and records any other call.
	dir := t.TempDir()
	calls := filepath.Join(dir, "calls")
	script := fmt.Sprintf("#!/bin/sh\nif [ \"$1\" = -G ]; then echo \"$0\"; else echo \"$*\" >>%q; fi\n", calls)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	require.NoError(t, LogIn(t.Context(), topology.Host{Engine: "tcp://192.0.2.1:2376"}))
	assert.NoFileExists(t, calls, "this engine is not reached over SSH")

	host := topology.Host{Engine: "ssh://root@192.0.2.1", SSHOptions: []string{"-i", "key"}}
	require.NoError(t, LogIn(t.Context(), host))
	arguments, err := os.ReadFile(calls)
	require.NoError(t, err)
	assert.Regexp(t, `^-i key -o ControlMaster=auto .* 192\.0\.2\.1 true\n$`, string(arguments))
}

func TestTheUsersOwnSSHSettingsTakePrecedence(t *testing.T) {
	for _, options := range [][]string{{"-S", "/tmp/mine"}, {"-o", "ControlPath=none"}, {"-ocontrolmaster=no"}} {
		assert.Empty(t, socketFor(t, t.TempDir(), "ssh://root@192.0.2.1", options...), "%q", options)
	}
}

func TestLoginsAreNotSharedThroughAnUnsafeDirectory(t *testing.T) {
	parent := t.TempDir()
	directory := filepath.Dir(socketFor(t, parent, "ssh://root@192.0.2.1"))
	require.Equal(t, parent, filepath.Dir(directory))

	require.NoError(t, os.Chmod(directory, 0o777))
	assert.Empty(t, socketFor(t, parent, "ssh://root@192.0.2.1"), "other users have access")

	require.NoError(t, os.Remove(directory))
	require.NoError(t, os.Symlink(t.TempDir(), directory))
	assert.Empty(t, socketFor(t, parent, "ssh://root@192.0.2.1"), "the directory is a symbolic link")
}
