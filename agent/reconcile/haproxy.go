package reconcile

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// commandTimeout limits one command. HAProxy responds immediately unless its host is very busy.
const commandTimeout = 10 * time.Second

// These are the kinds of files that can be replaced in a running HAProxy.
const (
	// CertificateFile contains a certificate that HAProxy presents, together with its key.
	CertificateFile = "cert"
	// CAFile contains the CA certificates with which HAProxy verifies servers.
	CAFile = "ca-file"
)

// SetHAProxyFile replaces a [CertificateFile] or a [CAFile] in a running HAProxy, using its runtime API
// (section 9.3 of HAProxy's management guide). file is the path by which HAProxy knows the file, and text
// is the new content. New connections use the new content, and open connections are not affected. The error
// never contains the content.
func SetHAProxyFile(ctx context.Context, socket, kind, file, text string) error {
	if strings.Contains(text, "\n\n") {
		return fmt.Errorf("%s contains an empty line, at which HAProxy would stop reading", file)
	}
	// Abort any unfinished transaction, because HAProxy only keeps one for each file.
	if _, err := sendCommand(ctx, socket, "abort ssl "+kind+" "+file+"\n"); err != nil {
		return err
	}
	// An empty line ends the payload. HAProxy's response says that a transaction was "created for" the file.
	payload := strings.TrimRight(text, "\n") + "\n\n"
	if err := expectResponse(ctx, socket, "set ssl "+kind+" "+file+" <<\n"+payload, "created for"); err != nil {
		return err
	}
	return expectResponse(ctx, socket, "commit ssl "+kind+" "+file+"\n", "Success!")
}

// expectResponse sends a command, and returns an error unless the response contains want.
func expectResponse(ctx context.Context, socket, command, want string) error {
	response, err := sendCommand(ctx, socket, command)
	if err != nil {
		return err
	}
	if !strings.Contains(response, want) {
		return fmt.Errorf("HAProxy rejected the certificate: %s", strings.TrimSpace(response))
	}
	return nil
}

// sendCommand sends a command to the runtime API and returns the response. HAProxy closes the connection
// after responding.
func sendCommand(ctx context.Context, socket, command string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return "", fmt.Errorf("connecting to HAProxy's runtime API: %w", err)
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return "", err
		}
	}
	if _, err := io.WriteString(conn, command); err != nil {
		return "", fmt.Errorf("writing to HAProxy's runtime API: %w", err)
	}
	response, err := io.ReadAll(conn)
	if err != nil {
		return "", fmt.Errorf("reading from HAProxy's runtime API: %w", err)
	}
	return string(response), nil
}
