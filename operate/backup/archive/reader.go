package archive

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"warren/operate/backup/keys"
	"warren/operate/backup/storage"
)

var (
	// ErrDamaged means that an archive has changed since it was written.
	ErrDamaged = errors.New("the archive is truncated or damaged")
	// ErrRefused means that an archive contains something that `warren backup` does not write.
	ErrRefused = errors.New("the archive is refused")
)

// blockSize is the unit in which a file system allocates space.
const blockSize = 4096

// Archive is an archive that has been read to its end and found intact.
type Archive struct {
	Manifest
	// Signed reports whether the header, the definitions and the stack's files have a valid signature. Only a
	// stack that has been given the archive's private key at least once can produce one. Knowing the public
	// key is not enough.
	Signed bool

	// Files contains the entries that precede the volumes.
	Files map[string][]byte
	// VolumeSizes is the disk space in bytes that each node's volume needs when it is unpacked.
	VolumeSizes map[string]int64
	// reopen starts another pass over the archive. reader is the unfinished pass that the next call of
	// CopyVolume can continue. It is nil if there is no such pass.
	reopen func() (*reader, error)
	reader *reader
	// openFiles contains the archive's file, and the temporary copy of an archive that was read from a pipe.
	openFiles []*os.File
}

// readArchive reads and verifies a whole archive. The volumes are read again when they are unpacked, so if
// from is a file, it must stay open until the archive is closed. Input that cannot be read twice is copied to
// a temporary file, where it stays encrypted. The archive can be used until ctx ends.
func readArchive(ctx context.Context, from io.Reader, identities ...age.Identity) (*Archive, error) {
	a := &Archive{Files: map[string][]byte{}, VolumeSizes: map[string]int64{}}
	source, start, seekable := seekableSource(from)
	if !seekable {
		spool, err := newSpool()
		if err != nil {
			return nil, fmt.Errorf("creating a temporary copy of the archive: %w. Set TMPDIR to a directory", err)
		}
		a.openFiles = append(a.openFiles, spool)
		source = spool
		from = io.TeeReader(from, spool)
	}
	a.reopen = func() (*reader, error) {
		return newReader(ctx, io.NewSectionReader(source, start, math.MaxInt64-start), identities)
	}
	if err := a.verify(ctx, from, identities); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

// seekableSource returns the input as an io.ReaderAt, and its current offset, if it can be read more than
// once.
func seekableSource(from io.Reader) (source io.ReaderAt, offset int64, seekable bool) {
	file, ok := from.(interface {
		io.ReaderAt
		io.Seeker
	})
	if !ok {
		return nil, 0, false
	}
	offset, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, 0, false
	}
	return file, offset, true
}

// newSpool creates a private, unlinked file, which disappears even if the process is killed. It avoids
// /tmp, which is often backed by memory.
func newSpool() (*os.File, error) {
	file, err := os.CreateTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "warren-archive-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// Close closes the archive's files.
func (a *Archive) Close() (err error) {
	for _, file := range a.openFiles {
		err = errors.Join(err, file.Close())
	}
	return err
}

// verify makes the first pass over the archive. It loads the manifest and the files outside the volumes,
// and measures the volumes.
func (a *Archive) verify(ctx context.Context, from io.Reader, identities []age.Identity) error {
	r, err := newReader(ctx, from, identities)
	if err != nil {
		return err
	}
	a.Files[headerFile] = r.headerText
	for r.entry.Name != manifestFile {
		if node, _, inVolume := cutNode(r.entry.Name); inVolume {
			a.VolumeSizes[node] += (r.entry.Size/blockSize + 1) * blockSize
		} else {
			a.Files[r.entry.Name], err = r.readFile()
			if err != nil {
				return err
			}
		}
		if err := r.next(); err != nil {
			return err
		}
	}
	a.Manifest, err = r.readManifest()
	if err != nil {
		return err
	}
	a.Signed = keys.IsSigned(a.Files, a.Signatures, identities)
	return nil
}

// StackFiles returns the files that describe the stack.
func (a *Archive) StackFiles() map[string][]byte { return FilesUnder(StackDir, a.Files) }

// Plugins returns the file names of the third-party plugins that the archive's nodes boot with.
func (a *Archive) Plugins() []string {
	var plugins []string
	for name := range FilesUnder(RabbitMQDir, a.Files) {
		if isPluginFile("/" + name) {
			plugins = append(plugins, path.Base(name))
		}
	}
	slices.Sort(plugins)
	return slices.Compact(plugins)
}

// FilesUnder returns the files in a directory, keyed by their paths relative to it.
func FilesUnder(directory string, files map[string][]byte) map[string][]byte {
	result := map[string][]byte{}
	for name, content := range files {
		if inside, ok := strings.CutPrefix(name, directory); ok {
			result[inside] = content
		}
	}
	return result
}

// CopyVolume writes the volume of a node as a tar file. Copying the volumes in the order of a.Nodes needs
// only one pass over the archive.
func (a *Archive) CopyVolume(node string, to io.Writer) error {
	// The unfinished pass can be continued if it is at the node's volume (layout.node), or has yet to reach it
	// (layout.pendingNodes).
	canContinue := a.reader != nil &&
		(a.reader.layout.node == node || slices.Contains(a.reader.layout.pendingNodes, node))
	if !canContinue {
		r, err := a.reopen()
		if err != nil {
			return err
		}
		a.reader = r
	}
	r := a.reader
	a.reader = nil // After an error, the next call starts a new pass.

	directory := nodesDir + node + "/"
	for r.entry.Name != manifestFile && !strings.HasPrefix(r.entry.Name, directory) {
		if err := r.next(); err != nil {
			return err
		}
	}
	out := tar.NewWriter(to)
	buffer := make([]byte, storage.BufferSize)
	for strings.HasPrefix(r.entry.Name, directory) {
		// Build a new header instead of copying the entry's. This drops all other tar metadata, such as extended
		// attributes that grant capabilities.
		h := &tar.Header{
			Typeflag: r.entry.Typeflag, Name: strings.TrimPrefix(r.entry.Name, directory), Size: r.entry.Size,
			Mode: r.entry.Mode & 0o777, ModTime: r.entry.ModTime, Format: tar.FormatPAX,
		}
		switch h.Typeflag {
		case tar.TypeSymlink:
			h.Linkname = r.entry.Linkname
		case tar.TypeLink:
			h.Linkname = strings.TrimPrefix(r.entry.Linkname, directory)
		}
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.CopyBuffer(out, r, buffer); err != nil {
			return err
		}
		if err := r.next(); err != nil {
			return err
		}
	}

	sum, found := r.sums[nodesDir+node]
	if !found || sum != a.Checksums[nodesDir+node] {
		return fmt.Errorf("%w: the volume of %s has changed since it was verified", ErrDamaged, node)
	}
	if r.entry.Name != manifestFile {
		a.reader = r
	}
	return out.Close()
}

// reader makes one pass over an archive. It returns only entries that the layout accepts.
type reader struct {
	ctx   context.Context
	input *errorRecorder
	// plain is the decrypted and decompressed stream that tar reads from.
	plain io.Reader
	tar   *tar.Reader
	// entry is the entry whose content Read returns.
	entry *tar.Header
	// header is the archive's parsed header.json, and headerText is the content of that file.
	header     Header
	headerText []byte
	// layout rejects entries that a backup would not write at the current position.
	layout layout
	checksums
}

// errorRecorder records a read error of the file or pipe, so that it is not mistaken for damage to the
// archive. The embedded LimitedReader bounds the size of age's header; newReader lifts the limit
// afterwards.
type errorRecorder struct {
	io.LimitedReader
	err error
}

func (in *errorRecorder) Read(p []byte) (int, error) {
	n, err := in.LimitedReader.Read(p)
	if ignoreEOF(err) != nil {
		in.err = err
	}
	return n, err
}

// newReader reads the header of an archive, and moves on to the entry after it.
func newReader(ctx context.Context, from io.Reader, identities []age.Identity) (*reader, error) {
	r := &reader{
		ctx: ctx, input: &errorRecorder{LimitedReader: io.LimitedReader{R: from, N: keys.MaxAgeHeader}},
		checksums: checksums{sums: map[string]uint32{}},
	}
	decrypted, err := age.Decrypt(r.input, identities...)
	if _, otherKey := errors.AsType[*age.NoIdentityMatchError](err); otherKey {
		return nil, errors.New("the archive was encrypted to another key, or its first lines are damaged")
	}
	if err != nil {
		return nil, r.wrapError(err)
	}
	r.input.N = math.MaxInt64
	// Without concurrency, the decoder starts no goroutines and need not be closed.
	r.plain, err = zstd.NewReader(decrypted, zstd.WithDecoderConcurrency(1),
		zstd.WithDecoderMaxWindow(maxZstdWindow), zstd.WithDecoderMaxMemory(maxZstdWindow))
	if err != nil {
		return nil, err
	}
	r.tar = tar.NewReader(r.plain)
	if err := r.next(); err != nil {
		return nil, err
	}
	r.headerText, err = r.readFile()
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(r.headerText, &r.header)
	if err != nil || r.header.Format != FormatVersion {
		return nil, fmt.Errorf("this version of Warren cannot read the archive, which was written by version %.40q",
			r.header.Warren)
	}
	if err := r.header.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	r.layout.pendingNodes = r.header.Nodes
	if err := r.next(); err != nil {
		return nil, err
	}
	return r, nil
}

// wrapError returns the error to report when decrypting, decompressing or parsing has failed.
func (r *reader) wrapError(err error) error {
	if r.input.err != nil {
		return r.input.err
	}
	// The error may contain text from the archive, which is untrusted, so it is escaped and truncated.
	return fmt.Errorf("%w: %.200q", ErrDamaged, err.Error())
}

// next skips the rest of the current entry, and moves on to the next one.
func (r *reader) next() error {
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	entry, err := r.tar.Next()
	if err != nil {
		return r.wrapError(err)
	}
	if entry.Typeflag != tar.TypeReg {
		// tar ignores the size of an entry that is not a regular file.
		entry.Size = 0
	}
	if err := r.layout.accept(entry); err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	r.entry = entry
	r.beginEntry(entry)
	return nil
}

// Read reads the content of the current entry.
func (r *reader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	n, err := r.tar.Read(p)
	if n > 0 {
		_, _ = r.Write(p[:n]) // This updates the checksums, and never fails.
	}
	if ignoreEOF(err) != nil {
		return n, r.wrapError(err)
	}
	return n, err
}

// ReadFile returns the content of the current entry, whose size the layout has limited.
func (r *reader) readFile() ([]byte, error) {
	content := make([]byte, r.entry.Size)
	if _, err := io.ReadFull(r, content); err != nil {
		return nil, err
	}
	if err := checkJSONSize(r.entry.Name, content); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return content, nil
}

// readManifest reads the last entry, and checks it against the header and the checksums of the earlier
// entries.
func (r *reader) readManifest() (Manifest, error) {
	sizeBeforeManifest := r.bytes
	text, err := r.readFile()
	if err != nil {
		return Manifest{}, err
	}
	delete(r.sums, manifestFile)
	// Only the end of the tar file may follow. Reading it makes age check that nothing was cut off.
	const maxPadding = 32 << 10
	trailer, err := io.ReadAll(io.LimitReader(r.plain, maxPadding))
	if err != nil {
		return Manifest{}, r.wrapError(err)
	}
	if len(trailer) == maxPadding || slices.ContainsFunc(trailer, func(b byte) bool { return b != 0 }) {
		return Manifest{}, fmt.Errorf("%w: there is data after the manifest", ErrRefused)
	}
	var m Manifest
	if err := json.Unmarshal(text, &m); err != nil {
		return Manifest{}, r.wrapError(err)
	}
	if !maps.Equal(m.Checksums, r.sums) || m.Bytes != sizeBeforeManifest ||
		!reflect.DeepEqual(m.Header, r.header) {
		return Manifest{}, fmt.Errorf("%w: its checksums or its header differ from its manifest", ErrDamaged)
	}
	if err := m.validate(); err != nil {
		return Manifest{}, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return m, nil
}
