package node

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"

	"warren/internal/atomicfile"
	"warren/topology"
)

// rabbitmqUser is the user that RabbitMQ runs as, both in the official images and in Debian's packages.
const rabbitmqUser = "rabbitmq"

// account contains the numeric IDs of a user and its group.
type account struct{ uid, gid int }

func rabbitmqAccount() (account, error) {
	u, err := user.Lookup(rabbitmqUser)
	if err != nil {
		return account{}, fmt.Errorf("the image has no user %s: %w", rabbitmqUser, err)
	}
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return account{}, fmt.Errorf("parsing the user ID of %s: %w", rabbitmqUser, err)
	}
	gid, err := strconv.Atoi(u.Gid)
	if err != nil {
		return account{}, fmt.Errorf("parsing the group ID of %s: %w", rabbitmqUser, err)
	}
	return account{uid, gid}, nil
}

// PrepareFiles gives the rabbitmq user access to the container's volume, its Erlang cookie, and any
// definitions and certificates. It must run as root.
//
// The volume belongs to another user if it is new or if the container image has changed. Files uploaded
// through the Docker engine belong to root, and RabbitMQ rejects a cookie that other users can read.
func PrepareFiles() error {
	owner, err := rabbitmqAccount()
	if err != nil {
		return err
	}
	if err := chownTree(topology.DataPath, owner); err != nil {
		return err
	}
	if err := os.MkdirAll(topology.RunPath, 0o700); err != nil {
		return err
	}
	if err := os.Chown(topology.RunPath, owner.uid, owner.gid); err != nil {
		return err
	}
	if err := install(topology.CookiePath, topology.DataCookiePath, owner); err != nil {
		return err
	}
	err = install(topology.UploadedDefinitionsPath, topology.DefinitionsPath, owner)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // The reconcile job has no definitions.
		return err
	}
	return installCertificates(owner)
}

// installCertificates installs a node's certificates in the volume that the node shares with its join job,
// if the stack uses TLS. The join job is the container that makes the node a member of the cluster. The
// certificates are uploaded to the job rather than to the node, because the job's container can be replaced
// while the node keeps running.
func installCertificates(owner account) error {
	// The reconcile job gets certificates but has no shared volume, so the directory has to be created.
	if _, err := os.Stat(topology.UploadedInterNodePath); err == nil {
		if err := os.MkdirAll(topology.TLSPath, 0o700); err != nil {
			return err
		}
	}
	err := os.Chown(topology.TLSPath, owner.uid, owner.gid)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // The stack does not use TLS.
	}
	if err != nil {
		return err
	}
	if err := os.Chmod(topology.TLSPath, 0o700); err != nil {
		return err
	}
	// The node's certificate is installed last, because the node starts as soon as it appears.
	for _, file := range []struct{ from, to string }{
		{topology.UploadedClientAuthorityPath, topology.ClientAuthorityPath},
		{topology.UploadedInterNodeAuthorityPath, topology.InterNodeAuthorityPath},
		{topology.UploadedInterNodePath, topology.InterNodePath},
		{topology.UploadedReachPath, topology.ReachPath},
		{topology.UploadedAuthorityPath, topology.AuthorityPath},
		{topology.UploadedCertificatePath, topology.CertificatePath},
	} {
		err := install(file.from, file.to, owner)
		if errors.Is(err, fs.ErrNotExist) {
			err = removeStaleFile(file.to)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// removeStaleFile removes a certificate file that a previous join job installed, but that was not uploaded
// to the current job. It does nothing in a node's own container, to which no certificates are ever
// uploaded.
func removeStaleFile(file string) error {
	// Only a job's container has an uploaded certificate.
	_, err := os.Stat(topology.UploadedCertificatePath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// firstMissingFile searches RabbitMQ configuration files for paths inside directory, and returns the first
// such path that does not exist. It returns an empty string if they all exist.
func firstMissingFile(directory string, configFiles ...string) string {
	reference := regexp.MustCompile(regexp.QuoteMeta(directory) + `/[A-Za-z0-9._-]+`)
	for _, configFile := range configFiles {
		text, err := os.ReadFile(configFile)
		if err != nil {
			// Some configuration files are optional. If a required one is missing, RabbitMQ reports that itself.
			continue
		}
		for _, file := range reference.FindAllString(string(text), -1) {
			if _, err := os.Stat(file); err != nil {
				return file
			}
		}
	}
	return ""
}

// chownTree recursively changes the owner of a directory. It skips files that already have the right owner,
// because a volume can contain many files.
func chownTree(directory string, owner account) error {
	return filepath.WalkDir(directory, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		if owner.owns(info) {
			return nil
		}
		return os.Lchown(path, owner.uid, owner.gid)
	})
}

// install copies a file and makes the copy readable only by owner. It replaces the destination atomically.
// It writes nothing if the copy is up to date, so that the agent can start on a full or failing disk.
func install(from, to string, owner account) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if isInstalled(to, text, owner) {
		return nil
	}
	return atomicfile.WriteOwned(to, text, installedMode, owner.uid, owner.gid)
}

// installedMode is the mode of the files that install writes.
const installedMode = 0o400

// isInstalled reports whether a file has the given content, and is readable only by owner.
func isInstalled(path string, content []byte, owner account) bool {
	info, err := os.Lstat(path)
	if err != nil || info.Mode() != installedMode || !owner.owns(info) {
		return false
	}
	existing, err := os.ReadFile(path)
	return err == nil && bytes.Equal(existing, content)
}

func (a account) owns(file fs.FileInfo) bool {
	stat, ok := file.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == a.uid
}

// DropPrivileges re-executes this program as the rabbitmq user, with the same arguments. It only returns if
// it fails.
func DropPrivileges() error {
	owner, err := rabbitmqAccount()
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := os.Setenv("HOME", topology.DataPath); err != nil {
		return err
	}

	if err := syscall.Setgroups([]int{owner.gid}); err != nil {
		return fmt.Errorf("setting the groups of user %s: %w", rabbitmqUser, err)
	}
	if err := syscall.Setgid(owner.gid); err != nil {
		return fmt.Errorf("switching to the group of user %s: %w", rabbitmqUser, err)
	}
	if err := syscall.Setuid(owner.uid); err != nil {
		return fmt.Errorf("switching to user %s: %w", rabbitmqUser, err)
	}
	return syscall.Exec(self, os.Args, os.Environ())
}
