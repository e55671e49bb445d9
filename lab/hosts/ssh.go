package hosts

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// sshd is the path of the SSH server on Debian. sshd must be started with its absolute path.
const sshd = "/usr/sbin/sshd"

// sshPort is the port of the hosts' SSH servers.
const sshPort = 22

// hasSSH reports whether OpenSSH is installed, so that hosts can run SSH servers.
func hasSSH() bool {
	_, err := exec.LookPath("ssh-keygen")
	return err == nil && exists(sshd)
}

// generateKeys generates the client key that all hosts accept and the host key that they share. It also
// writes a known-hosts file, and sets l.Key and the SSH address of each host. It does nothing if OpenSSH is
// not installed.
func (l *Lab) generateKeys(ctx context.Context) error {
	if !hasSSH() {
		return nil
	}
	l.Key = filepath.Join(l.stateDir(), "key")
	if err := run(ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", l.iptablesComment(), "-f",
		l.Key); err != nil {
		return err
	}
	hostKey := filepath.Join(l.stateDir(), "host-key")
	if err := run(ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", hostKey); err != nil {
		return err
	}
	public, err := os.ReadFile(hostKey + ".pub")
	if err != nil {
		return err
	}
	var knownHosts []byte
	for i := range l.Hosts {
		l.Hosts[i].SSH = "ssh://root@" + l.Hosts[i].Address.String()
		knownHosts = append(knownHosts, l.Hosts[i].Address.String()+" "+string(public)...)
	}
	return os.WriteFile(filepath.Join(l.stateDir(), "known-hosts"), knownHosts, 0o600)
}

// SSHOptions returns the ssh options that select the lab's client key and known-hosts file. It returns nil
// if the hosts have no SSH servers.
func (l *Lab) SSHOptions() []string {
	if l.Key == "" {
		return nil
	}
	return []string{
		"-i", l.Key, "-o", "IdentitiesOnly=yes",
		"-o", "UserKnownHostsFile=" + filepath.Join(l.stateDir(), "known-hosts"),
	}
}

// startSSH starts the host's SSH server, which only accepts root logins with the lab's key. In an SSH
// session, DOCKER_HOST points to the host's own engine. HOME points to a directory of the host, so that the
// shell does not run the startup files of this machine's root user, which can take longer than the command
// itself.
func (h Host) startSSH(ctx context.Context) error {
	// sshd requires this directory, which is normally created when the system's SSH service starts.
	if err := os.MkdirAll("/run/sshd", 0o755); err != nil {
		return err
	}
	labDir := filepath.Join(stateRoot, h.lab)
	settings := fmt.Sprintf(`ListenAddress %s:%d
HostKey %s
AuthorizedKeysFile %s
PidFile %s
SetEnv DOCKER_HOST=%s HOME=%s
PermitRootLogin prohibit-password
PasswordAuthentication no
KbdInteractiveAuthentication no
UsePAM no
PrintMotd no
`,
		h.Address, sshPort, filepath.Join(labDir, "host-key"), filepath.Join(labDir, "key.pub"),
		filepath.Join(h.runDir(), "sshd.pid"), h.Engine, h.runDir())
	file := filepath.Join(h.stateDir(), "sshd_config")
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		return err
	}
	checkListening := func(ctx context.Context) error { return h.Dial(ctx, sshPort) }
	return h.startDaemon(ctx, checkListening, sshd, "-D", "-e", "-f", file)
}
