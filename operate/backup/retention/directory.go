package retention

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"warren/internal/plan"
	"warren/operate/backup/archive"
	"warren/operate/backup/storage"
	"warren/operate/cluster"
	"warren/topology"
)

const nameTimeLayout = "20060102T150405Z"

// archiveNamePattern matches every name that looks like an archive's. It captures the stack, the time and,
// if there is one, the code for the content.
var archiveNamePattern = regexp.MustCompile(`^(.+)-(\d{8}T\d{6}Z)(?:-([0-9a-f]{12}))?.*\.warren$`)

// Directory is an untrusted directory in which a cluster keeps its archives.
//
// The machine that takes backups need not have the key that decrypts them, so the proof of what a file
// contains is in its name. A complete archive is named STACK-TIME-CODES.warren, with two message
// authentication codes. The first covers the content, and shows that the file is intact. The second covers
// the rest of the name, and shows that this cluster chose it.
type Directory struct {
	root  *os.Root
	stack string
	// owner identifies the Pulumi state, and is known only to those who can read the state or use the Docker
	// engines. clusterID is RabbitMQ's ID of the cluster, which is new if the same state forms a new cluster.
	// Together, they are the key of the codes. A restore preserves both.
	owner, clusterID string
}

// Open opens a directory for the archives of a running cluster. The caller must close it.
func Open(ctx context.Context, c *cluster.Cluster, path string) (*Directory, error) {
	nodes := cluster.ServingFirst(ctx, c)
	state, err := cluster.FirstAnswer(ctx, nodes, func(node topology.NodeOutput) (plan.State, error) {
		return c.ObserveFromNode(ctx, node)
	})
	if err != nil {
		return nil, fmt.Errorf("reading the cluster's ID: %w", err)
	}
	if state.ClusterID == "" {
		return nil, errors.New("no node reports the cluster's ID: run `warren doctor`")
	}
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	return &Directory{root: root, stack: c.Stack(), owner: c.Outputs().Owner, clusterID: state.ClusterID}, nil
}

// Close releases the directory.
func (d *Directory) Close() error { return d.root.Close() }

// Path returns the path of a file in the directory, for use in messages.
func (d *Directory) Path(name string) string { return filepath.Join(d.root.Name(), name) }

// code returns a message authentication code that only this cluster produces. It can be short, because a
// forger has to create a file for each guess.
func (d *Directory) code(purpose string, message []byte) string {
	mac := hmac.New(sha256.New, []byte(d.owner+"\x00"+d.clusterID))
	mac.Write([]byte(purpose + "\x00"))
	mac.Write(message)
	return hex.EncodeToString(mac.Sum(nil)[:6])
}

// archiveName returns the name of a complete archive.
func (d *Directory) archiveName(began time.Time, contentCode string) string {
	name := d.stack + "-" + began.UTC().Format(nameTimeLayout) + "-" + contentCode
	return name + d.code("name", []byte(name)) + archive.Extension
}

// Add stores the archive that save writes, and returns its name.
func (d *Directory) Add(save func(io.Writer) (archive.Manifest, error)) (string, error) {
	file, err := storage.NewTemporary(d.root, d.stack+"-"+d.code("temporary", nil))
	if err != nil {
		return "", err
	}
	defer file.Cleanup()
	digest := sha256.New()
	m, err := save(io.MultiWriter(file, digest))
	if err != nil {
		return "", err
	}
	if m.ClusterID != d.clusterID {
		return "", errors.New("the cluster's ID changed during the backup: run `warren doctor`")
	}
	contentCode := d.code("content", digest.Sum(nil))
	name := d.archiveName(m.Began, contentCode)
	if len(m.Missing) > 0 {
		name = d.stack + "-" + m.Began.UTC().Format(nameTimeLayout) + "-partial-" + contentCode + archive.Extension
	}
	return name, file.Commit(name)
}

// storedArchive is a directory entry that is named like an archive of the stack.
type storedArchive struct {
	// began and contentCode are parsed from name.
	name        string
	began       time.Time
	contentCode string
	// problem is the reason why the entry does not count as a complete archive of the cluster, if any.
	problem error
}

var (
	errForeignName = errors.New("it is not a complete archive of this cluster under its original name")
	errFutureDate  = errors.New("it is dated in the future")
)

// list returns the entries that are named like archives of the stack, oldest first. It checks their names,
// but not their contents.
func (d *Directory) list(now time.Time) ([]storedArchive, error) {
	entries, err := fs.ReadDir(d.root.FS(), ".")
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", d.root.Name(), err)
	}
	var archives []storedArchive
	for _, entry := range entries {
		match := archiveNamePattern.FindStringSubmatch(entry.Name())
		if match == nil || match[1] != d.stack {
			continue
		}
		a := storedArchive{name: entry.Name(), contentCode: match[3]}
		a.began, err = time.Parse(nameTimeLayout, match[2])
		switch {
		case err != nil || !hmac.Equal([]byte(a.name), []byte(d.archiveName(a.began, a.contentCode))):
			a.problem = errForeignName
		case a.began.After(now):
			a.problem = errFutureDate
		}
		archives = append(archives, a)
	}
	return archives, nil
}

// open opens an archive, after reading all of it to prove that it has the content that it was named for.
func (d *Directory) open(ctx context.Context, a storedArchive) (*os.File, error) {
	info, err := d.root.Lstat(a.name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, storage.ErrNotRegular
	}
	file, err := storage.OpenRegular(d.root, a.name)
	if err != nil {
		return nil, err
	}
	digest := sha256.New()
	_, err = io.CopyBuffer(storage.WriterFunc(func(p []byte) (int, error) {
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		return digest.Write(p)
	}), io.NewSectionReader(file, 0, math.MaxInt64), make([]byte, storage.BufferSize))
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	if d.code("content", digest.Sum(nil)) != a.contentCode {
		return nil, errors.Join(archive.ErrDamaged, file.Close())
	}
	return file, nil
}

// OpenNewest opens the cluster's newest complete archive. If that archive is damaged, OpenNewest fails
// instead of choosing an older one, so that a check reports the damage.
func (d *Directory) OpenNewest(ctx context.Context, now time.Time) (*os.File, error) {
	archives, err := d.list(now)
	if err != nil {
		return nil, err
	}
	for _, a := range slices.Backward(archives) {
		if a.problem != nil {
			continue
		}
		file, err := d.open(ctx, a)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", d.Path(a.name), err)
		}
		return file, nil
	}
	return nil, fmt.Errorf("%s contains no complete archive of the cluster that stack %s runs now. To use "+
		"another archive, name its file", d.root.Name(), d.stack)
}

// NoClusterAdvice says what to do if [OpenNewest] cannot be used because the cluster is not running.
const NoClusterAdvice = "To check an archive without its cluster, name its file instead of the directory"

// OpenNewest is like [archive.Open], for the newest complete archive of a running cluster in a directory.
func OpenNewest(
	ctx context.Context, c *cluster.Cluster, path string, o archive.OpenOptions,
) (*archive.Archive, error) {
	dir, err := Open(ctx, c, path)
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, NoClusterAdvice)
	}
	defer dir.Close()
	file, err := dir.OpenNewest(ctx, time.Now())
	if err != nil {
		return nil, err
	}
	o.Progress.Printf("Checking %s.", file.Name())
	return o.ReadFile(ctx, file.Name(), file)
}
