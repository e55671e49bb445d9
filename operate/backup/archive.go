// Package backup saves a running cluster with its messages in an archive, and gets them back.
//
// The files of a stopped node are a copy of its replicas. So a backup stops as few nodes as have all queues,
// one at a time, and copies their volumes. To use such a copy, it is booted in isolation and made to go on
// without the other nodes: warren_replicas.erl says how. A restore, its rehearsal, the restore of one queue
// and the recovery from the loss of a majority all begin like that.
//
// An archive is a tar file, compressed by zstd and encrypted by age. It is written and read in one pass:
//
//	header.json       what a reader must know first
//	definitions.json  users with their password hashes, queues, bindings, policies
//	rabbitmq/         the files of a node's container that it needs to boot alone
//	stack/            the stack's files and Pulumi's state
//	nodes/NAME/       the volumes
//	manifest.json     the queues, what is lacking, and checksums
package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"warren/agent/plan"
)

const (
	// format is the version of an archive's layout.
	format = 1

	headerFile, definitionsFile, manifestFile = "header.json", "definitions.json", "manifest.json"
	rabbitmqFolder, stackFolder, nodesFolder  = "rabbitmq/", "stack/", "nodes/"
)

// Header says what an archive is.
type Header struct {
	Format int `json:"format"`
	// ID tells the archive from all others.
	ID    string    `json:"id"`
	Stack string    `json:"stack"`
	Began time.Time `json:"began"`
	// Warren and RabbitMQ are the versions that have written it.
	Warren   string `json:"warren"`
	RabbitMQ string `json:"rabbitmq"`
	// Image is a name that the nodes' image had, and ImageID its ID.
	Image   string `json:"image"`
	ImageID string `json:"imageId"`
	// Memory is a node's limit in bytes; 0 if it had none.
	Memory int64 `json:"memory"`
	// Nodes are the names of the nodes whose volumes follow, such as "rabbit1".
	Nodes []string `json:"nodes"`
}

// Manifest says what an archive has.
type Manifest struct {
	Header
	Ended time.Time `json:"ended"`
	// Base is the node whose metadata count.
	Base   string  `json:"base"`
	Queues []Queue `json:"queues"`
	// Lacks says for people what is not in the archive, a sentence each.
	Lacks []string `json:"lacks"`
	// Bytes is the size of all files, and Checksums has the CRC-32C of each file or volume.
	Bytes     int64             `json:"bytes"`
	Checksums map[string]uint32 `json:"checksums"`
}

// Queue is one replica of a durable queue.
type Queue struct {
	plan.QueueID
	Type plan.QueueType `json:"type"`
	// Node is the Erlang name of the node that has it.
	Node string `json:"node"`
	// Messages counts those that are ready or unacknowledged, seconds before the node stopped.
	Messages int `json:"messages"`
	// Draining reports that it may have fewer later, because it has consumers or its messages expire.
	Draining bool `json:"draining,omitempty"`
	Position
}

// Position is where the log of a replica ends: Raft's term and index, or a stream's epoch and next offset. A
// classic queue has none.
type Position struct {
	Term  int64 `json:"term"`
	Index int64 `json:"index"`
}

// Messages adds up the messages of all queues.
func (m Manifest) Messages() (n int) {
	for _, q := range m.Queues {
		n += q.Messages
	}
	return n
}

// IsArchive reports whether a file with some beginning is meant as an archive, and not as text.
func IsArchive(beginning []byte) bool {
	const magic = "age-encryption.org/"
	whole := beginning[:max(0, bytes.LastIndexByte(beginning, '\n'))]
	return bytes.HasPrefix([]byte(magic), beginning[:min(len(magic), len(beginning))]) || !utf8.Valid(whole)
}

// checksums are those of the parts of an archive. A part is a volume, or a file outside of them.
type checksums struct {
	sums  map[string]uint32
	part  string
	bytes int64
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// begin begins an entry. Its content is to be written next.
func (c *checksums) begin(h *tar.Header) {
	c.part = h.Name
	if node, _, inVolume := cutNode(h.Name); inVolume {
		c.part = nodesFolder + node
	}
	c.sums[c.part] = crc32.Update(c.sums[c.part], castagnoli, []byte(h.Name+h.Linkname))
}

func (c *checksums) Write(p []byte) (int, error) {
	c.sums[c.part] = crc32.Update(c.sums[c.part], castagnoli, p)
	c.bytes += int64(len(p))
	return len(p), nil
}

// cutNode splits the name of an entry into a node and a path in its volume.
func cutNode(name string) (node, inside string, found bool) {
	rest, found := strings.CutPrefix(name, nodesFolder)
	node, inside, _ = strings.Cut(rest, "/")
	return node, inside, found
}

// bufferSize is how much is copied at a time.
const bufferSize = 1 << 20

// writer writes an archive.
type writer struct {
	tar *tar.Writer
	// flush writes what is buffered, but for a chunk of age. closers end the writers below tar.
	flush   func() error
	closers []func() error
	checksums
	buffer []byte
}

// writeBehind returns a writer whose writes are passed on while the next ones are made, until ctx ends. An
// empty write waits for those before it. Writing a file takes as long as compressing and encrypting it.
func writeBehind(ctx context.Context, to io.Writer) io.Writer {
	out, in := io.Pipe()
	context.AfterFunc(ctx, func() { _ = out.CloseWithError(context.Cause(ctx)) })
	go func() {
		_, err := io.CopyBuffer(writerFunc(to.Write), out, make([]byte, bufferSize)) // a file has a smaller one
		_ = out.CloseWithError(err)
	}()
	return in
}

// newWriter begins an archive with its header and its small files. It can be used until ctx ends.
func newWriter(
	ctx context.Context, to io.Writer, recipients []age.Recipient, h Header, files map[string][]byte,
) (*writer, error) {
	to = writeBehind(ctx, to)
	buffered := bufio.NewWriterSize(to, bufferSize)
	drain := func() error {
		err := buffered.Flush()
		_, unwritten := to.Write(nil)
		return cmp.Or(err, unwritten)
	}
	encrypted, err := age.Encrypt(buffered, recipients...)
	if err != nil {
		return nil, err
	}
	compressed, err := zstd.NewWriter(encrypted, zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithEncoderCRC(false)) // age authenticates every byte
	if err != nil {
		return nil, err
	}
	w := &writer{
		tar: tar.NewWriter(compressed), checksums: checksums{sums: map[string]uint32{}},
		closers: []func() error{compressed.Close, encrypted.Close, drain},
		buffer:  make([]byte, bufferSize),
	}
	err = w.addJSON(headerFile, h)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		err = errors.Join(err, w.addFile(name, files[name]))
	}
	w.flush = func() error { return cmp.Or(compressed.Flush(), drain()) }
	return w, err
}

func (w *writer) add(h *tar.Header, content io.Reader) error {
	w.begin(h)
	if err := w.tar.WriteHeader(h); err != nil {
		return err
	}
	_, err := io.CopyBuffer(io.MultiWriter(w.tar, &w.checksums), content, w.buffer)
	return err
}

func (w *writer) addFile(name string, content []byte) error {
	header := &tar.Header{Name: name, Mode: 0o600, Size: int64(len(content)), ModTime: time.Now()}
	return w.add(header, bytes.NewReader(content))
}

func (w *writer) addJSON(name string, value any) error {
	text, err := json.MarshalIndent(value, "", " ")
	return errors.Join(err, w.addFile(name, text))
}

// addToVolume adds an entry of a node's volume.
func (w *writer) addToVolume(node string, h *tar.Header, content io.Reader) error {
	return w.add(moved(h, nodesFolder+node), content)
}

// moved returns an entry with its name in a folder.
func moved(h *tar.Header, folder string) *tar.Header {
	h.Name, h.Format = path.Join(folder, h.Name), tar.FormatPAX
	if h.Typeflag == tar.TypeLink {
		h.Linkname = path.Join(folder, h.Linkname)
	}
	return h
}

// copyTar passes on the entries of a tar file, with their names in a folder.
func copyTar(from io.Reader, folder string, add addFunc) error {
	for entries := tar.NewReader(from); ; {
		h, err := entries.Next()
		if err != nil {
			return ignoreEOF(err)
		}
		if err := add(moved(h, folder), entries); err != nil {
			return err
		}
	}
}

func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// finish adds the manifest, which it completes. An archive without it can't be read to its end.
func (w *writer) finish(m *Manifest) error {
	m.Ended, m.Bytes, m.Checksums = time.Now().UTC(), w.bytes, maps.Clone(w.sums)
	err := cmp.Or(w.addJSON(manifestFile, m), w.tar.Close())
	for i := 0; err == nil && i < len(w.closers); i++ {
		err = w.closers[i]()
	}
	return err
}

// ErrDamaged says that an archive is not as it was written.
var ErrDamaged = errors.New("the archive is cut short or damaged")

// Archive is an archive of which the beginning has been read. The rest can be read once.
type Archive struct {
	Header
	// files are those before the volumes.
	files map[string][]byte
	plain io.Reader
	tar   *tar.Reader
	// entry is the one that is read next.
	entry *tar.Header
	checksums
}

// Open reads an archive up to the volumes.
func Open(from io.Reader, identities ...age.Identity) (*Archive, error) {
	decrypted, err := age.Decrypt(from, identities...)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, errors.New("the archive was made for another key, or its first lines are damaged")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	plain, err := zstd.NewReader(decrypted, zstd.WithDecoderConcurrency(1)) // so that it has no goroutines
	if err != nil {
		return nil, err
	}
	a := &Archive{
		files: map[string][]byte{}, plain: plain, tar: tar.NewReader(plain),
		checksums: checksums{sums: map[string]uint32{}},
	}
	for err = a.next(); err == nil && !a.atEnd() && !strings.HasPrefix(a.entry.Name, nodesFolder); {
		if a.files[a.entry.Name], err = io.ReadAll(a); err == nil {
			err = a.next()
		}
	}
	if err != nil {
		return nil, err
	}
	if json.Unmarshal(a.files[headerFile], &a.Header) != nil || a.Format != format {
		return nil, fmt.Errorf("this version of Warren can't read the archive: use %s or later", a.Warren)
	}
	return a, nil
}

func (a *Archive) atEnd() bool { return a.entry.Name == manifestFile }

func (a *Archive) next() (err error) {
	if a.entry, err = a.tar.Next(); err == nil && !filepath.IsLocal(a.entry.Name) {
		err = fmt.Errorf("it has a file %q", a.entry.Name)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if !a.atEnd() {
		a.begin(a.entry)
	}
	return nil
}

// Read reads the current entry.
func (a *Archive) Read(p []byte) (int, error) {
	n, err := a.tar.Read(p)
	_, _ = a.Write(p[:n]) // to the checksums, which never fails
	if ignoreEOF(err) != nil {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return n, err
}

// Definitions returns the cluster's definitions, as RabbitMQ exports them.
func (a *Archive) Definitions() []byte { return a.files[definitionsFile] }

// StackFiles returns what was given as [Options.Stack].
func (a *Archive) StackFiles() map[string][]byte { return below(stackFolder, a.files) }

// below returns the files in a folder, by their paths there.
func below(folder string, files map[string][]byte) map[string][]byte {
	found := map[string][]byte{}
	for name, content := range files {
		if inside, ok := strings.CutPrefix(name, folder); ok {
			found[inside] = content
		}
	}
	return found
}

// copyVolume writes the volume of a node as a tar file. Volumes are read in the order of Nodes.
func (a *Archive) copyVolume(node string, to io.Writer) error {
	out, buffer, folder := tar.NewWriter(to), make([]byte, bufferSize), nodesFolder+node+"/"
	for strings.HasPrefix(a.entry.Name, folder) {
		h := *a.entry
		h.Name, h.Linkname = strings.TrimPrefix(h.Name, folder), strings.TrimPrefix(h.Linkname, folder)
		if err := out.WriteHeader(&h); err != nil {
			return err
		}
		if _, err := io.CopyBuffer(out, a, buffer); err != nil {
			return err
		}
		if err := a.next(); err != nil {
			return err
		}
	}
	return out.Close()
}

// Verify reads the rest of the archive, and returns its manifest if all of it is as it was written.
func (a *Archive) Verify() (m Manifest, err error) {
	for err == nil && !a.atEnd() {
		if _, err = io.Copy(io.Discard, a); err == nil {
			err = a.next()
		}
	}
	if err != nil {
		return m, err
	}
	err = json.NewDecoder(a.tar).Decode(&m)
	if err == nil {
		_, err = io.Copy(io.Discard, a.plain) // age tells at the end whether something is cut off
	}
	if err == nil && !maps.Equal(m.Checksums, a.sums) {
		err = errors.New("its checksums differ from its manifest")
	}
	if err != nil {
		return m, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return m, nil
}
