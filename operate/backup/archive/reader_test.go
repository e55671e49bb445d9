package archive

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/backup/keys"
	"warren/topology"
)

// dataDirectory is the path of rabbit1's data within its volume.
const dataDirectory = "mnesia/rabbit@rabbit1"

func validHeader() Header {
	return Header{
		Format: FormatVersion, ID: "ID", Stack: "prod", Began: time.Now().UTC(), RabbitMQ: "4.3.6",
		Image: "warren/rabbitmq:4.3", ImageID: "sha256:" + strings.Repeat("0", 64), Nodes: []string{"rabbit1"},
	}
}

func newIdentity(t testing.TB) *age.X25519Identity {
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	return identity
}

// writeArchive creates an archive with the real writer. The volume of each node contains a file with the
// given content, and a symbolic link to that file. The archive also contains one stack file, "a".
func writeArchive(t *testing.T, key keys.Set, content []byte, nodes ...string) []byte {
	var archive bytes.Buffer
	m := Manifest{Header: validHeader(), Base: nodes[0]}
	m.Nodes = nodes
	w, err := NewWriter(t.Context(), &archive, key, m.Header, map[string][]byte{"stack/a": {'a'}})
	require.NoError(t, err)
	for _, node := range nodes {
		volume := t.TempDir()
		data := "mnesia/" + topology.NodeName(node)
		require.NoError(t, os.MkdirAll(filepath.Join(volume, data), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(volume, data, "1.segment"), content, 0o600))
		require.NoError(t, os.Symlink("1.segment", filepath.Join(volume, data, "2")))
		require.NoError(t, ReadLocal(t.Context(), volume, data, func(h *tar.Header, content io.Reader) error {
			return w.AddToVolume(node, h, content)
		}))
	}
	require.NoError(t, w.Finish(&m))
	return archive.Bytes()
}

// forgery is an archive as an attacker would write it. Its checksums are correct, but its entries have not
// been validated by the real writer.
type forgery struct {
	Manifest
	// files contains the entries that come before rabbit1's volume, volume those inside it, and trailing those
	// after the manifest, which should be the last entry.
	files, volume, trailing []tar.Header
	// contents maps entry names to their content. Any other entry is filled with zeros up to its size.
	contents map[string]string
}

// tar returns the forged archive as a plain tar file, before compression and encryption.
func (f forgery) tar(t testing.TB) []byte {
	var plain bytes.Buffer
	out := tar.NewWriter(&plain)
	sums := checksums{sums: map[string]uint32{}}
	contents := map[string]string{}
	maps.Copy(contents, f.contents)
	add := func(entries ...tar.Header) {
		for _, h := range entries {
			content := make([]byte, h.Size)
			if text, found := contents[h.Name]; found {
				content = []byte(text)
				h.Size = int64(len(text))
			}
			sums.beginEntry(&h)
			require.NoError(t, out.WriteHeader(&h))
			_, err := io.MultiWriter(out, &sums).Write(content)
			require.NoError(t, err)
		}
	}
	addJSON := func(name string, value any) {
		text, err := json.Marshal(value)
		require.NoError(t, err)
		contents[name] = string(text)
		add(tar.Header{Name: name})
	}
	addJSON(headerFile, f.Header)
	add(f.files...)
	add(tar.Header{Typeflag: tar.TypeDir, Name: "nodes/rabbit1/" + dataDirectory})
	add(f.volume...)
	f.Bytes = sums.bytes
	f.Checksums = maps.Clone(sums.sums)
	addJSON(manifestFile, f.Manifest)
	add(f.trailing...)
	require.NoError(t, out.Close())
	return plain.Bytes()
}

// newForgery returns a minimal valid archive, for a test to modify.
func newForgery() forgery { return forgery{Manifest: Manifest{Header: validHeader(), Base: "rabbit1"}} }

func encrypt(t testing.TB, to age.Recipient, compressed []byte) *bytes.Reader {
	var archive bytes.Buffer
	encrypted, err := age.Encrypt(&archive, to)
	require.NoError(t, err)
	_, err = encrypted.Write(compressed)
	require.NoError(t, err)
	require.NoError(t, encrypted.Close())
	return bytes.NewReader(archive.Bytes())
}

func newCompressor(t testing.TB) func([]byte) []byte {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	require.NoError(t, err)
	return func(plain []byte) []byte { return encoder.EncodeAll(plain, nil) }
}

// volumeEntries unpacks a node's volume, and returns "name: content" for each entry. For a link, the target
// takes the place of the content.
func volumeEntries(t *testing.T, a *Archive, node string) []string {
	var volume bytes.Buffer
	require.NoError(t, a.CopyVolume(node, &volume))
	var entries []string
	require.NoError(t, CopyTar(&volume, "", func(h *tar.Header, from io.Reader) error {
		content, err := io.ReadAll(from)
		entries = append(entries, h.Name+": "+h.Linkname+string(content))
		return err
	}))
	return entries
}

func TestArchiveRoundTrip(t *testing.T) {
	identity := newIdentity(t)
	temporary := t.TempDir()
	archive := writeArchive(t, keys.SetOf(identity), []byte("messages"), "a", "b", "c")
	t.Setenv("TMPDIR", temporary)
	inputs := map[string]io.Reader{"file": bytes.NewReader(archive), "pipe": bytes.NewBuffer(archive)}
	for name, from := range inputs {
		a, err := readArchive(t.Context(), from, identity)
		require.NoError(t, err, name)
		assert.Equal(t, map[string][]byte{"a": {'a'}}, a.StackFiles())
		// The volumes can be unpacked in any order, and more than once.
		for _, node := range []string{"b", "c", "a", "a", "c"} {
			data := "mnesia/rabbit@" + node
			assert.Equal(t, []string{data + ": ", data + "/1.segment: messages", data + "/2: 1.segment"},
				volumeEntries(t, a, node))
		}
		leftovers, err := os.ReadDir(temporary)
		require.NoError(t, err)
		assert.Empty(t, leftovers, "the temporary copy of piped input must be unlinked")
		assert.NoError(t, a.Close())
	}
}

func TestDamageIsDetected(t *testing.T) {
	identity := newIdentity(t)
	content := make([]byte, 200<<10)
	_, _ = rand.Read(content)
	read := func(archive []byte, identity age.Identity) error {
		_, err := readArchive(t.Context(), bytes.NewReader(archive), identity)
		return err
	}
	intact := writeArchive(t, keys.SetOf(identity), content, "rabbit1")
	require.NoError(t, read(intact, identity))
	// Work backwards from the last byte in steps of about 5%, so that the headers at the beginning are covered
	// most densely.
	for offset := len(intact) - 1; offset >= 0; offset -= 1 + offset/20 {
		flipped := slices.Clone(intact)
		flipped[offset] ^= 4
		assert.ErrorContains(t, read(flipped, identity), "damaged", "bit flipped at offset %d", offset)
		assert.ErrorIs(t, read(intact[:offset], identity), ErrDamaged, "truncated at offset %d", offset)
		// beginsLikeArchive must still recognize a damaged archive from its first 4096 bytes.
		assert.True(t, beginsLikeArchive(flipped[:4096]), "bit flipped at offset %d", offset)
		assert.True(t, beginsLikeArchive(intact[:min(offset, 4096)]), "truncated at offset %d", offset)
	}
	assert.ErrorContains(t, read(intact, newIdentity(t)), "another key")
	assert.False(t, beginsLikeArchive([]byte("queues:\n  - name: größe\n")))

	// Change a file after the checksums were computed. The encryption is intact, so only the checksums can
	// detect the change.
	f := newForgery()
	f.files = []tar.Header{{Name: "stack/a"}}
	f.contents = map[string]string{"stack/a": "before"}
	changed := bytes.Replace(f.tar(t), []byte("before"), []byte("after!"), 1)
	_, err := readArchive(t.Context(), encrypt(t, identity.Recipient(), newCompressor(t)(changed)), identity)
	assert.ErrorContains(t, err, "checksums")
}

func TestChangeAfterVerificationIsDetected(t *testing.T) {
	identity := newIdentity(t)
	name := filepath.Join(t.TempDir(), "archive")
	require.NoError(t, os.WriteFile(name, writeArchive(t, keys.SetOf(identity), []byte("one"), "a"), 0o600))
	file, err := os.Open(name)
	require.NoError(t, err)
	defer file.Close()
	a, err := readArchive(t.Context(), file, identity)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(name, writeArchive(t, keys.SetOf(identity), []byte("two"), "a"), 0o600))
	assert.ErrorContains(t, a.CopyVolume("a", io.Discard), "has changed since it was verified")
}

// forgeries returns archives that must be refused, keyed by a substring of the expected error.
func forgeries() map[string]forgery {
	const data = "nodes/rabbit1/" + dataDirectory
	all := map[string]forgery{}
	add := func(want string, change func(*forgery)) {
		f := newForgery()
		change(&f)
		all[want] = f
	}
	for _, name := range []string{
		"stack/project/../../planted", "/etc/passwd", "stack/./a", "planted", "rabbitmq/usr/bin/bash",
		"rabbitmq/etc/rabbitmq/rabbitmq-env.conf", "rabbitmq/opt/rabbitmq/plugins/x.so", "stack/\x1b[2J",
	} {
		add(fmt.Sprintf("%q", name), func(f *forgery) { f.files = []tar.Header{{Name: name}} })
	}
	for want, entries := range map[string][]tar.Header{
		`.erlang" is outside`:   {{Name: "nodes/rabbit1/.erlang"}},
		"the next node":         {{Name: "nodes/rabbit2/warren-node.json"}},
		"is out of order":       {{Name: "stack/late"}},
		"setuid":                {{Name: data + "/sh", Mode: 0o4755}},
		"not a file, a dir":     {{Name: data + "/disk", Typeflag: tar.TypeBlock}},
		`links to "/etc"`:       {{Name: data + "/a", Typeflag: tar.TypeSymlink, Linkname: "/etc"}},
		`links to "../.."`:      {{Name: data + "/a", Typeflag: tar.TypeSymlink, Linkname: "../.."}},
		`links to "etc/shadow"`: {{Name: data + "/a", Typeflag: tar.TypeLink, Linkname: "etc/shadow"}},
		`links to "/var/lib/rabbitmq/.erlang.cookie"`: {
			{Name: data + "/a", Typeflag: tar.TypeSymlink, Linkname: topology.DataCookiePath},
		},
		"does not follow the directory": {
			{Name: data + "/a", Typeflag: tar.TypeDir}, {Name: data + "/a", Typeflag: tar.TypeSymlink, Linkname: "b"},
			{Name: data + "/a/c"},
		},
	} {
		add(want, func(f *forgery) { f.volume = entries })
	}
	add("not a regular file", func(f *forgery) {
		f.files = []tar.Header{{Name: "stack/a", Typeflag: tar.TypeSymlink, Linkname: "b"}}
	})
	add("occurs twice", func(f *forgery) { f.files = []tar.Header{{Name: headerFile}} })
	add("after the manifest", func(f *forgery) { f.trailing = []tar.Header{{Name: "stack/a"}} })
	add("invalid stack name", func(f *forgery) { f.Stack = "../prod" })
	add("invalid node name", func(f *forgery) { f.Nodes = []string{"a/../b"} })
	add("invalid image ID", func(f *forgery) { f.ImageID = "evil" })
	add("invalid RabbitMQ version", func(f *forgery) { f.RabbitMQ = "\x1b[2J" })
	add("before the volume of rabbit2", func(f *forgery) { f.Nodes = []string{"rabbit1", "rabbit2"} })
	add("unknown node", func(f *forgery) { f.Base = "other" })
	add("invalid entry for the queue", func(f *forgery) { f.Queues = []Queue{{Node: "rabbit@other"}} })
	return all
}

func TestForgedArchivesAreRefused(t *testing.T) {
	identity := newIdentity(t)
	compress := newCompressor(t)
	open := func(compressed []byte) error {
		_, err := readArchive(t.Context(), encrypt(t, identity.Recipient(), compressed), identity)
		return err
	}
	require.NoError(t, open(compress(newForgery().tar(t))))
	for want, f := range forgeries() {
		err := open(compress(f.tar(t)))
		assert.ErrorIs(t, err, ErrRefused, want)
		assert.ErrorContains(t, err, want)
	}

	tooLarge := newForgery()
	tooLarge.files = []tar.Header{{Name: "stack/a", Size: maxFileBytes}}
	assert.ErrorContains(t, open(compress(tooLarge.tar(t))), "exceeds the limit of 96.0 MiB")

	tooManyFiles := newForgery()
	for i := range maxFiles {
		tooManyFiles.files = append(tooManyFiles.files, tar.Header{Name: fmt.Sprint("stack/", i)})
	}
	assert.ErrorContains(t, open(compress(tooManyFiles.tar(t))), "exceeds the limit of 1000 files")

	tooManyValues := newForgery()
	tooManyValues.files = []tar.Header{{Name: "stack/state.json"}}
	tooManyValues.contents = map[string]string{"stack/state.json": strings.Repeat("{},", maxJSONValues)}
	assert.ErrorContains(t, open(compress(tooManyValues.tar(t))), "too many values")
	// This is a zstd frame that requests a window of 256 MiB.
	assert.ErrorContains(t, open([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, 18 << 3, 1, 0, 0}), "exceed")

	// An age header that never ends must not be read forever.
	endless := io.MultiReader(strings.NewReader("age-encryption.org/v1\n-> "), zeros{})
	_, err := readArchive(t.Context(), endless, identity)
	assert.ErrorIs(t, err, ErrDamaged)
}

// zeros is a reader that returns an endless stream of zero bytes.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func TestUnpackingDropsAttributes(t *testing.T) {
	identity := newIdentity(t)
	f := newForgery()
	f.volume = []tar.Header{{
		Name: "nodes/rabbit1/" + dataDirectory + "/a", Typeflag: tar.TypeDir, Mode: 0o2755,
		PAXRecords: map[string]string{"SCHILY.xattr.security.capability": "all"},
	}}
	a, err := readArchive(t.Context(), encrypt(t, identity.Recipient(), newCompressor(t)(f.tar(t))), identity)
	require.NoError(t, err)
	var volume bytes.Buffer
	require.NoError(t, a.CopyVolume("rabbit1", &volume))
	assert.NotContains(t, volume.String(), "capability")
	assert.NotContains(t, volume.String(), "2755")
}

// FuzzOpen mutates the tar file inside an archive, because age rejects every change to the encrypted form.
// It repairs the checksums, so that the mutations reach the code that runs after the checksum tests.
func FuzzOpen(f *testing.F) {
	identity := newIdentity(f)
	compress := newCompressor(f)
	const data = "nodes/rabbit1/" + dataDirectory
	valid := newForgery()
	valid.files = []tar.Header{{Name: "rabbitmq/etc/rabbitmq/rabbitmq.conf"}, {Name: "stack/project/app.yaml"}}
	valid.volume = []tar.Header{
		{Name: data + "/a", Size: 3}, {Name: data + "/b", Typeflag: tar.TypeSymlink, Linkname: "a"},
		{Name: data + "/c", Typeflag: tar.TypeLink, Linkname: data + "/a"},
	}
	f.Add(valid.tar(f))
	for _, forged := range forgeries() {
		f.Add(forged.tar(f))
	}
	f.Fuzz(func(t *testing.T, plain []byte) {
		// Use the input twice: as the compressed stream, to fuzz the decompressor, and then as the tar file, to
		// fuzz the tar reader and the checks of its entries.
		_, _ = readArchive(t.Context(), encrypt(t, identity.Recipient(), plain), identity)
		repaired := compress(repairChecksums(plain))
		a, err := readArchive(t.Context(), encrypt(t, identity.Recipient(), repaired), identity)
		if err != nil {
			return
		}
		for name := range a.StackFiles() {
			require.True(t, filepath.IsLocal(name), name)
		}
		for _, node := range a.Nodes {
			var volume bytes.Buffer
			if err := a.CopyVolume(node, &volume); err != nil {
				return
			}
			require.NoError(t, CopyTar(&volume, "", func(h *tar.Header, _ io.Reader) error {
				target := strings.TrimPrefix(h.Linkname, topology.DataPath+"/")
				require.True(t, filepath.IsLocal(h.Name), h.Name)
				require.True(t, target == "" || filepath.IsLocal(target), h.Linkname)
				require.Zero(t, h.Mode&^0o777)
				return nil
			}))
		}
	})
}

// repairChecksums corrects the checksums of the tar headers and, if the manifest can be parsed, those in
// the manifest.
func repairChecksums(plain []byte) []byte {
	plain = slices.Clone(plain)
	for block := range slices.Chunk(plain, 512) {
		// A tar header is a block of 512 bytes with "ustar" at offset 257. Its checksum, at offset 148, is the
		// sum of all its bytes, with the checksum field itself counted as spaces.
		if len(block) == 512 && string(block[257:262]) == "ustar" {
			copy(block[148:], "        ")
			sum := 0
			for _, b := range block {
				sum += int(b)
			}
			copy(block[148:], fmt.Sprintf("%06o\x00", sum))
		}
	}
	var repaired bytes.Buffer
	in := tar.NewReader(bytes.NewReader(plain))
	out := tar.NewWriter(&repaired)
	sums := checksums{sums: map[string]uint32{}}
	for {
		h, err := in.Next()
		if err != nil || h.Size > int64(len(plain)) {
			return plain
		}
		content, _ := io.ReadAll(in)
		var m Manifest
		isManifest := h.Name == manifestFile && json.Unmarshal(content, &m) == nil
		if isManifest {
			m.Bytes = sums.bytes
			m.Checksums = sums.sums
			content, _ = json.Marshal(m)
			h.Size = int64(len(content))
		}
		sums.beginEntry(h)
		if err := out.WriteHeader(h); err != nil {
			return plain
		}
		_, _ = io.MultiWriter(out, &sums).Write(content)
		if isManifest {
			_ = out.Close()
			return repaired.Bytes()
		}
	}
}

func TestSigningNeedsThePrivateKey(t *testing.T) {
	identity := newIdentity(t)
	other := newIdentity(t)
	public := identity.Recipient().String()
	// A keys.Set maps each public key to the secret that signs its archives. The archive is written three times:
	// with the correct secret, with no secret, and with the secret of another key.
	for secret, signed := range map[string]bool{
		keys.SetOf(identity)[public]: true, "": false, keys.SetOf(other)[other.Recipient().String()]: false,
	} {
		archive := writeArchive(t, keys.Set{public: secret}, nil, "a")
		a, err := readArchive(t.Context(), bytes.NewReader(archive), identity)
		require.NoError(t, err)
		assert.Equal(t, signed, a.Signed)
		// Changing a signed file must invalidate the signature.
		a.Files["stack/a"] = []byte("changed")
		assert.False(t, keys.IsSigned(a.Files, a.Signatures, []age.Identity{identity}))
	}
}

func TestTheKeyOfAnArchiveIsRecognizedWithoutThePrivateKey(t *testing.T) {
	key := keys.SetOf(newIdentity(t))
	archive := writeArchive(t, key, nil, "a")
	assert.False(t, keys.Set{key.String(): ""}.IsForOtherKey(bytes.NewReader(archive)))
	assert.True(t, keys.SetOf(newIdentity(t)).IsForOtherKey(bytes.NewReader(archive)))
	assert.True(t, keys.Set{}.IsForOtherKey(bytes.NewReader(archive)))
	assert.False(t, key.IsForOtherKey(strings.NewReader("")))
}

func TestVolumesAreMeasured(t *testing.T) {
	identity := newIdentity(t)
	archive := writeArchive(t, keys.SetOf(identity), make([]byte, 10<<20), "a", "b")
	a, err := readArchive(t.Context(), bytes.NewReader(archive), identity)
	require.NoError(t, err)
	for _, node := range a.Nodes {
		// Each entry takes an additional block: the file, the link and their directory.
		assert.EqualValues(t, 10<<20+3*blockSize, a.VolumeSizes[node])
	}
}
