// Package backup saves a running cluster with its messages in an archive, and restores it.
//
// The files of a stopped node are a consistent copy of its replicas. A backup therefore chooses the fewest
// nodes that together hold every queue, stops them one at a time, and copies their volumes. To use such a
// copy, it is booted in isolation and made to continue without the other nodes, as warren_replicas.erl
// describes. A restore, its rehearsal, the restore of one queue and the recovery from the loss of a majority
// all begin that way.
//
// An archive is a tar file, compressed with zstd and encrypted with age. Its entries are, in this order:
//
//	header.json       the format, the stack and the nodes
//	definitions.json  users with their password hashes, queues, bindings, policies
//	rabbitmq/         the files of a node's container that it needs to boot alone
//	stack/            the stack's files and Pulumi's state
//	nodes/NAME/       the volumes
//	manifest.json     the queues, what was left out, checksums and signatures
//
// Anyone who knows the public key can make an archive, so an archive is untrusted input. [Open] reads all of
// it before anything is used, and layout.go lists what it may contain.
package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"warren/internal/plan"
)

const (
	// format is the version of an archive's layout.
	format = 1

	headerFile, definitionsFile, manifestFile = "header.json", "definitions.json", "manifest.json"
	rabbitmqFolder, stackFolder, nodesFolder  = "rabbitmq/", "stack/", "nodes/"
)

// Header identifies an archive.
type Header struct {
	Format int `json:"format"`
	// ID is unique to the archive.
	ID    string    `json:"id"`
	Stack string    `json:"stack"`
	Began time.Time `json:"began"`
	// Warren and RabbitMQ are the versions that have written it.
	Warren   string `json:"warren"`
	RabbitMQ string `json:"rabbitmq"`
	// OTP is the major version of Erlang/OTP that the nodes ran, or 0 if it is not known.
	OTP int `json:"otp,omitempty"`
	// Image is a name that the nodes' image had, and ImageID its ID.
	Image   string `json:"image"`
	ImageID string `json:"imageId"`
	// Memory is a node's limit in bytes; 0 if it had none.
	Memory int64 `json:"memory"`
	// Nodes are the names of the nodes whose volumes follow, such as "rabbit1".
	Nodes []string `json:"nodes"`
}

// Manifest describes the contents of an archive.
type Manifest struct {
	Header
	Ended time.Time `json:"ended"`
	// Base is the node whose metadata count.
	Base   string  `json:"base"`
	Queues []Queue `json:"queues"`
	// Missing are the durable queues whose messages are not in the archive. They make it a partial backup.
	Missing []plan.QueueID `json:"missing,omitempty"`
	// Lacks describes everything that is not in the archive, in one sentence for each omission.
	Lacks []string `json:"lacks"`
	// Bytes is the size of all files, and Checksums has the CRC-32C of each file or volume.
	Bytes     int64             `json:"bytes"`
	Checksums map[string]uint32 `json:"checksums"`
	// Signatures authenticate the files before the volumes. See [Archive.Signed].
	Signatures []string `json:"signatures,omitempty"`
}

// Queue is one replica of a durable queue.
type Queue struct {
	plan.QueueID
	Type plan.QueueType `json:"type"`
	// Node is the Erlang name of the node that has it.
	Node string `json:"node"`
	// Messages counts those that are ready or unacknowledged, seconds before the node stopped.
	Messages int `json:"messages"`
	// CountedAt is the index of the last log entry of a quorum queue that Messages includes.
	CountedAt int64 `json:"countedAt,omitempty"`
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

// CheckComplete returns an error if the archive is a partial backup.
func (m Manifest) CheckComplete() error {
	if len(m.Missing) == 0 {
		return nil
	}
	return fmt.Errorf("the archive is a partial backup, without the messages of %s", names(m.Missing, shown))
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
	// layout applies the reader's rules, so that a backup fails instead of writing an unreadable archive.
	layout     layout
	signatures []string
	buffer     []byte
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
	ctx context.Context, to io.Writer, key Key, h Header, files map[string][]byte,
) (*writer, error) {
	if err := h.validate(); err != nil {
		return nil, err
	}
	recipients, err := key.recipients()
	if err != nil {
		return nil, err
	}
	header, err := json.MarshalIndent(h, "", " ")
	if err != nil {
		return nil, err
	}
	to = writeBehind(ctx, to)
	buffered := bufio.NewWriterSize(to, bufferSize)
	drain := func() error {
		if err := buffered.Flush(); err != nil {
			return err
		}
		_, err := to.Write(nil)
		return err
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
	signed := map[string][]byte{headerFile: header}
	maps.Copy(signed, files)
	w := &writer{
		tar: tar.NewWriter(compressed), checksums: checksums{sums: map[string]uint32{}},
		closers: []func() error{compressed.Close, encrypted.Close, drain},
		layout:  layout{nodes: h.Nodes}, signatures: key.sign(signed), buffer: make([]byte, bufferSize),
	}
	w.flush = func() error {
		if err := compressed.Flush(); err != nil {
			return err
		}
		return drain()
	}
	if err := w.addFile(headerFile, header); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := w.addFile(name, files[name]); err != nil {
			return nil, err
		}
	}
	return w, nil
}

func (w *writer) add(h *tar.Header, content io.Reader) error {
	if err := w.layout.admit(h); err != nil {
		return err
	}
	w.begin(h)
	if err := w.tar.WriteHeader(h); err != nil {
		return err
	}
	_, err := io.CopyBuffer(io.MultiWriter(w.tar, &w.checksums), content, w.buffer)
	return err
}

func (w *writer) addFile(name string, content []byte) error {
	if err := checkJSONSize(name, content); err != nil {
		return err
	}
	header := &tar.Header{
		Typeflag: tar.TypeReg, Name: name, Mode: 0o600, Size: int64(len(content)), ModTime: time.Now(),
	}
	return w.add(header, bytes.NewReader(content))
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

// finish completes the manifest and adds it. An archive without a manifest is refused as damaged.
func (w *writer) finish(m *Manifest) error {
	m.Ended, m.Bytes, m.Checksums, m.Signatures = time.Now().UTC(), w.bytes, maps.Clone(w.sums), w.signatures
	text, err := json.MarshalIndent(m, "", " ")
	if err != nil {
		return err
	}
	if err := w.addFile(manifestFile, text); err != nil {
		return err
	}
	if err := w.tar.Close(); err != nil {
		return err
	}
	for _, closeWriter := range w.closers {
		if err := closeWriter(); err != nil {
			return err
		}
	}
	return nil
}
