package reconcile

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// answerTimeout bounds one command. HAProxy answers at once, unless its machine is very busy.
const answerTimeout = 10 * time.Second

// The files that HAProxy can replace while it runs.
const (
	// Certificate is one that it shows, with its key.
	Certificate = "cert"
	// Authority has the certificates of authorities by which it recognises servers.
	Authority = "ca-file"
)

// SetHAProxyFile replaces a Certificate or an Authority of a running HAProxy, by its runtime
// API (management guide, section 9.3). New connections use it; open ones stay as they are. The error
// never shows the text.
func SetHAProxyFile(ctx context.Context, socket, kind, file, text string) error {
	if strings.Contains(text, "\n\n") {
		return fmt.Errorf("%s has an empty line, at which HAProxy would stop to read", file)
	}
	// Abort a change that somebody else has begun: HAProxy keeps one set of changes for each file.
	if _, err := command(ctx, socket, "abort ssl "+kind+" "+file+"\n"); err != nil {
		return err
	}
	for _, step := range []struct{ text, expect string }{
		{"set ssl " + kind + " " + file + " <<\n" + strings.TrimRight(text, "\n") + "\n\n", "created for"},
		{"commit ssl " + kind + " " + file + "\n", "Success!"},
	} {
		answer, err := command(ctx, socket, step.text)
		if err != nil {
			return err
		}
		if !strings.Contains(answer, step.expect) {
			return fmt.Errorf("HAProxy does not take the certificate: %s", strings.TrimSpace(answer))
		}
	}
	return nil
}

// command gives a command and returns the answer, after which HAProxy closes the connection.
func command(ctx context.Context, socket, text string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return "", fmt.Errorf("HAProxy's runtime API: %w", err)
	}
	defer conn.Close()
	if end, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(end); err != nil {
			return "", err
		}
	}
	if _, err := io.WriteString(conn, text); err != nil {
		return "", fmt.Errorf("HAProxy's runtime API: %w", err)
	}
	answer, err := io.ReadAll(conn)
	if err != nil {
		return "", fmt.Errorf("HAProxy's runtime API: %w", err)
	}
	return string(answer), nil
}
