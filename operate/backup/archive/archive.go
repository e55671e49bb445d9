// Package archive writes and reads the archives that contain backups.
//
// An archive is a tar file, compressed with zstd and encrypted with age. Its entries are, in this order:
//
//	header.json       the format version, the stack and the nodes
//	definitions.json  users with their password hashes, queues, bindings, policies
//	rabbitmq/         the configuration and plugins that a node needs to boot in isolation
//	stack/            the stack's files and Pulumi's state
//	nodes/NAME/       the volumes
//	manifest.json     the queues, the omissions, checksums and signatures
//
// Anyone who knows the public key can create an archive, so an archive is untrusted input. [Open] reads all
// of it before anything is used, and layout.go lists what it may contain.
package archive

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
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"warren/internal/plan"
	"warren/operate/backup/keys"
	"warren/operate/backup/storage"
)

// FormatVersion is the version of the archive layout.
const FormatVersion = 1

// These are the names of the entries that the package documentation describes.
const (
	headerFile      = "header.json"
	DefinitionsFile = "definitions.json"
	manifestFile    = "manifest.json"

	RabbitMQDir = "rabbitmq/"
	StackDir    = "stack/"
	nodesDir    = "nodes/"
)

// Header identifies an archive.
type Header struct {
	// Format is the version of the archive layout; see FormatVersion.
	Format int `json:"format"`
	// ID is unique to the archive.
	ID string `json:"id"`
	// Stack is the name of the stack that was backed up.
	Stack string `json:"stack"`
	// Began is the time at which the backup started.
	Began time.Time `json:"began"`
	// Warren and RabbitMQ are the versions that wrote the archive.
	Warren   string `json:"warren"`
	RabbitMQ string `json:"rabbitmq"`
	// OTP is the major version of Erlang/OTP that the nodes ran, or 0 if it is not known.
	OTP int `json:"otp,omitempty"`
	// Image is one of the names (tags) of the image that the nodes ran, and ImageID is the ID of that image.
	Image   string `json:"image"`
	ImageID string `json:"imageId"`
	// Memory is the memory limit of each node in bytes, or 0 if there was no limit.
	Memory int64 `json:"memory"`
	// Nodes lists the nodes whose volumes are in the archive, by names such as "rabbit1".
	Nodes []string `json:"nodes"`
}

// Manifest describes the contents of an archive.
type Manifest struct {
	Header
	// ClusterID is RabbitMQ's ID of the cluster. It is empty in an archive that a recovery wrote.
	ClusterID string `json:"clusterId,omitempty"`
	// Ended is the time at which the archive was completed.
	Ended time.Time `json:"ended"`
	// Base is the node whose metadata (users, queues, bindings and policies) a restore keeps.
	Base string `json:"base"`
	// Queues has one entry for each saved durable queue, which describes the replica that was saved.
	Queues []Queue `json:"queues"`
	// Missing lists the durable queues whose messages are not in the archive. If there are any, the archive is
	// a partial backup.
	Missing []plan.QueueID `json:"missing,omitempty"`
	// Omissions describes everything that is not in the archive, with one sentence for each omission.
	Omissions []string `json:"lacks"`
	// Bytes is the total size of all files. Checksums contains the CRC-32C of each volume, and of each file
	// outside the volumes.
	Bytes     int64             `json:"bytes"`
	Checksums map[string]uint32 `json:"checksums"`
	// Signatures authenticate the files that precede the volumes. See [Archive.Signed].
	Signatures []string `json:"signatures,omitempty"`
}

// Queue is one replica of a durable queue.
type Queue struct {
	plan.QueueID
	Type plan.QueueType `json:"type"`
	// Node is the Erlang name of the node that hosts the replica.
	Node string `json:"node"`
	// Messages is the number of ready and unacknowledged messages, counted a few seconds before the node
	// stopped.
	Messages int `json:"messages"`
	// CountedAt is the Raft log index at which the messages of a quorum queue were counted.
	CountedAt int64 `json:"countedAt,omitempty"`
	Position
}

// Position is the end of a replica's log: the Raft term and index of a quorum queue, or the epoch and next
// offset of a stream. It is zero for a classic queue.
type Position struct {
	Term  int64 `json:"term"`
	Index int64 `json:"index"`
}

// Messages returns the total number of messages in all queues.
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
	return fmt.Errorf("the archive is a partial backup, without the messages of %s. To accept that, add "+
		"--partial", FormatQueues(m.Missing, MaxListedQueues))
}

// beginsLikeArchive reports whether a file that starts with these bytes is an archive rather than a text
// file. So that truncated and damaged archives are recognized too, it also accepts a file that ends within
// age's magic string, and any file that is not valid UTF-8.
func beginsLikeArchive(beginning []byte) bool {
	const magic = "age-encryption.org/"
	// The last line may end in the middle of a UTF-8 sequence, so it is not checked.
	completeLines := beginning[:max(0, bytes.LastIndexByte(beginning, '\n'))]
	hasMagic := bytes.HasPrefix([]byte(magic), beginning[:min(len(magic), len(beginning))])
	return hasMagic || !utf8.Valid(completeLines)
}

// checksums computes a checksum for each part of an archive. A part is a volume, or a file outside the
// volumes.
type checksums struct {
	// sums maps each part to its checksum, part is the part that is being written or read, and bytes is the
	// total size of all content so far.
	sums  map[string]uint32
	part  string
	bytes int64
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// beginEntry adds the name of an entry to the checksum of its part. The entry's content must be written
// next.
func (c *checksums) beginEntry(h *tar.Header) {
	c.part = h.Name
	if node, _, inVolume := cutNode(h.Name); inVolume {
		c.part = nodesDir + node
	}
	c.sums[c.part] = crc32.Update(c.sums[c.part], castagnoli, []byte(h.Name+h.Linkname))
}

func (c *checksums) Write(p []byte) (int, error) {
	c.sums[c.part] = crc32.Update(c.sums[c.part], castagnoli, p)
	c.bytes += int64(len(p))
	return len(p), nil
}

// cutNode splits the name of an entry into a node name and a path within that node's volume.
func cutNode(name string) (node, pathInVolume string, found bool) {
	remainder, found := strings.CutPrefix(name, nodesDir)
	node, pathInVolume, _ = strings.Cut(remainder, "/")
	return node, pathInVolume, found
}

// Writer writes an archive.
type Writer struct {
	tar *tar.Writer
	// Flush writes all buffered data to the destination, except for the last, incomplete chunk, which the age
	// encryption keeps until it is full.
	Flush func() error
	// closers close the compression, encryption and buffering layers, in that order.
	closers []func() error
	checksums
	// layout applies the reader's rules, so that a backup fails instead of writing an unreadable archive.
	layout layout
	// signatures authenticate the files that precede the volumes. finish stores them in the manifest.
	signatures []string
	buffer     []byte
}

// newAsyncWriter returns a writer that forwards each write in the background while the caller prepares the
// next one, until ctx is done. Overlapping the two saves time, because writing to a file takes as long as
// compressing and encrypting the data. An empty write waits for all earlier writes.
func newAsyncWriter(ctx context.Context, to io.Writer) io.Writer {
	pipeReader, pipeWriter := io.Pipe()
	context.AfterFunc(ctx, func() { _ = pipeReader.CloseWithError(context.Cause(ctx)) })
	go func() {
		// storage.WriterFunc hides the ReadFrom method of a file, which would use a smaller buffer.
		_, err := io.CopyBuffer(storage.WriterFunc(to.Write), pipeReader, make([]byte, storage.BufferSize))
		_ = pipeReader.CloseWithError(err)
	}()
	return pipeWriter
}

// NewWriter starts an archive by writing its header and the files that precede the volumes. The writer can
// be used until ctx is done.
func NewWriter(
	ctx context.Context, to io.Writer, key keys.Set, h Header, files map[string][]byte,
) (*Writer, error) {
	if err := h.validate(); err != nil {
		return nil, err
	}
	recipients, err := key.Recipients()
	if err != nil {
		return nil, err
	}
	header, err := json.MarshalIndent(h, "", " ")
	if err != nil {
		return nil, err
	}

	to = newAsyncWriter(ctx, to)
	buffered := bufio.NewWriterSize(to, storage.BufferSize)
	drain := func() error {
		if err := buffered.Flush(); err != nil {
			return err
		}
		// An empty write returns when the background writer has finished all earlier writes.
		_, err := to.Write(nil)
		return err
	}
	encrypted, err := age.Encrypt(buffered, recipients...)
	if err != nil {
		return nil, err
	}
	compressed, err := zstd.NewWriter(encrypted, zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithEncoderCRC(false)) // A CRC is unnecessary, because age authenticates every byte.
	if err != nil {
		return nil, err
	}

	signed := map[string][]byte{headerFile: header}
	maps.Copy(signed, files)
	w := &Writer{
		tar:        tar.NewWriter(compressed),
		checksums:  checksums{sums: map[string]uint32{}},
		closers:    []func() error{compressed.Close, encrypted.Close, drain},
		layout:     layout{pendingNodes: h.Nodes},
		signatures: key.Sign(signed),
		buffer:     make([]byte, storage.BufferSize),
	}
	w.Flush = func() error {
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

// add writes an entry to the archive and includes it in the checksums. It fails if the archive's layout
// does not allow the entry.
func (w *Writer) add(h *tar.Header, content io.Reader) error {
	if err := w.layout.accept(h); err != nil {
		return err
	}
	w.beginEntry(h)
	if err := w.tar.WriteHeader(h); err != nil {
		return err
	}
	_, err := io.CopyBuffer(io.MultiWriter(w.tar, &w.checksums), content, w.buffer)
	return err
}

func (w *Writer) addFile(name string, content []byte) error {
	if err := checkJSONSize(name, content); err != nil {
		return err
	}
	header := &tar.Header{
		Typeflag: tar.TypeReg, Name: name, Mode: 0o600, Size: int64(len(content)), ModTime: time.Now(),
	}
	return w.add(header, bytes.NewReader(content))
}

// AddToVolume adds an entry of a node's volume.
func (w *Writer) AddToVolume(node string, h *tar.Header, content io.Reader) error {
	return w.add(withPrefix(h, nodesDir+node), content)
}

// withPrefix moves a tar entry into a directory by changing its name. It modifies and returns h.
func withPrefix(h *tar.Header, dir string) *tar.Header {
	h.Name = path.Join(dir, h.Name)
	h.Format = tar.FormatPAX
	if h.Typeflag == tar.TypeLink {
		h.Linkname = path.Join(dir, h.Linkname)
	}
	return h
}

// CopyTar calls add for each entry of a tar file, after prefixing the entry's name with a directory.
func CopyTar(from io.Reader, dir string, add AddFunc) error {
	entries := tar.NewReader(from)
	for {
		h, err := entries.Next()
		if err != nil {
			return ignoreEOF(err)
		}
		if err := add(withPrefix(h, dir), entries); err != nil {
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

// Finish completes the manifest, writes it and closes the archive. An archive without a manifest is
// rejected as damaged.
func (w *Writer) Finish(m *Manifest) error {
	m.Ended = time.Now().UTC()
	m.Bytes = w.bytes
	m.Checksums = maps.Clone(w.sums)
	m.Signatures = w.signatures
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

// Extension ends the name of every archive in a directory.
const Extension = ".warren"

// Compare orders two positions in a Raft log by term, and then by index.
func (p Position) Compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Term, other.Term), cmp.Compare(p.Index, other.Index))
}

// AddFunc receives an entry of a tar file.
type AddFunc func(h *tar.Header, content io.Reader) error
