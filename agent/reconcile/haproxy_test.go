package reconcile

import (
	"bufio"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// startFakeHAProxy serves HAProxy's runtime API on a Unix socket. responses maps the first word of a
// command to the response. The returned function stops the server and returns the commands that it has
// received.
func startFakeHAProxy(
	t *testing.T, responses map[string]string,
) (socket string, stopAndListCommands func() []string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "haproxy") // On macOS, t.TempDir is too long for the path of a Unix socket.
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket = filepath.Join(dir, "s")
	l, err := net.Listen("unix", socket)
	require.NoError(t, err)
	commands := make(chan string, 10)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			commands <- handleCommand(conn, responses)
		}
	}()
	return socket, func() []string {
		require.NoError(t, l.Close())
		<-done
		close(commands)
		var all []string
		for c := range commands {
			all = append(all, c)
		}
		return all
	}
}

// handleCommand reads one command from conn, responds to it, and returns the command. A command that
// contains "<<" has a payload, which ends with an empty line.
func handleCommand(conn net.Conn, responses map[string]string) string {
	defer conn.Close()
	reader := bufio.NewReader(conn)
	text, _ := reader.ReadString('\n')
	for strings.Contains(text, "<<") && !strings.HasSuffix(text, "\n\n") {
		line, err := reader.ReadString('\n')
		if err != nil {
			break
		}
		text += line
	}
	word, _, _ := strings.Cut(text, " ")
	_, _ = conn.Write([]byte(responses[word]))
	return text
}

func TestSetHAProxyFile(t *testing.T) {
	socket, stopAndListCommands := startFakeHAProxy(t, map[string]string{
		"abort": "No ongoing transaction!\n", "set": "Transaction created for certificate /c!\n",
		"commit": "Committing /c.\nSuccess!\n",
	})
	require.NoError(t, SetHAProxyFile(t.Context(), socket, CertificateFile, "/c", "key\nchain\n"))
	require.NoError(t, SetHAProxyFile(t.Context(), socket, CAFile, "/ca", "root\n"))
	assert.Equal(t, []string{"abort ssl cert /c\n", "set ssl cert /c <<\nkey\nchain\n\n",
		"commit ssl cert /c\n", "abort ssl ca-file /ca\n", "set ssl ca-file /ca <<\nroot\n\n",
		"commit ssl ca-file /ca\n"}, stopAndListCommands())
}

func TestSetHAProxyFileErrors(t *testing.T) {
	socket, stopAndListCommands := startFakeHAProxy(t, map[string]string{"set": "unable to load certificate\n"})
	err := SetHAProxyFile(t.Context(), socket, CertificateFile, "/c", "secret\n")
	require.ErrorContains(t, err, "unable to load certificate")
	assert.NotContains(t, err.Error(), "secret")
	// The two commands are "abort", which discards any unfinished transaction, and "set".
	assert.Len(t, stopAndListCommands(), 2, "a rejected certificate must not be committed")

	assert.ErrorContains(t, SetHAProxyFile(t.Context(), socket, CertificateFile, "/c", "a\n\nb"), "empty line")
	assert.Error(t, SetHAProxyFile(t.Context(), socket, CertificateFile, "/c", "a"), "the socket is closed")
}
