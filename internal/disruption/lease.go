package disruption

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"warren/internal/wait"
)

// leaseScript is a bash script that runs for as long as a lease lasts. It answers each empty line with its
// process ID, and exits when it receives any other line.
//
// If its input ends, or stays silent for a minute, the holder is gone. The script then waits for five more
// seconds. A request to stop a node may still be on its way, and the next holder must be able to see that the
// node is stopping.
const leaseScript = `while read -r -t 60 line; do [[ $line ]] && exit; echo $$; done; sleep 5`

const (
	// renewInterval is the time between two renewals of a lease.
	renewInterval = 10 * time.Second
	// renewTimeout limits a renewal. A lease is therefore valid for at least 30 more seconds after a renewal.
	renewTimeout = 30 * time.Second
)

// lease is a connection to a shell that runs leaseScript.
type lease struct {
	shell net.Conn
	// mu serializes the renewals.
	mu sync.Mutex
}

// renew extends the lease, and returns the process ID of the shell. Success proves that the lease has lasted
// without interruption since it began.
func (l *lease) renew() (pid string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	pid, err = l.exchangeLine()
	if err != nil {
		_ = l.shell.Close() // A late answer must not be mistaken for the answer to the next renewal.
		return "", fmt.Errorf("renewing the stack's lock: %w", err)
	}
	return pid, nil
}

func (l *lease) exchangeLine() (string, error) {
	if err := l.shell.SetDeadline(time.Now().Add(renewTimeout)); err != nil {
		return "", err
	}
	if _, err := io.WriteString(l.shell, "\n"); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(l.shell).ReadString('\n')
	return strings.TrimSpace(line), err
}

// keep renews the lease until ctx is done or a renewal fails.
func (l *lease) keep(ctx context.Context) {
	for wait.Sleep(ctx, renewInterval) == nil {
		if _, err := l.renew(); err != nil {
			return
		}
	}
}

// end ends the lease immediately. It ignores errors, because the lease then expires instead.
func (l *lease) end() {
	_ = l.shell.SetDeadline(time.Now().Add(time.Second))
	_, _ = io.WriteString(l.shell, "end\n")
	_ = l.shell.Close()
}
