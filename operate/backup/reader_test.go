package backup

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

	"warren/topology"
)

const dataDirectory = "mnesia/rabbit@rabbit1"

func validHeader() Header {
	return Header{
		Format: format, ID: "ID", Stack: "prod", Began: time.Now().UTC(), RabbitMQ: "4.3.6",
		Image: topology.DefaultImage, ImageID: "sha256:" + strings.Repeat("0", 64), Nodes: []string{"rabbit1"},
	}
}

func newIdentity(t testing.TB) *age.X25519Identity {
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	return identity
}

// writeArchive uses the real writer. Each volume contains a file and a symbolic link to it.
func writeArchive(t *testing.T, key Key, content []byte, nodes ...string) []byte {
	var archive bytes.Buffer
	m := Manifest{Header: validHeader(), Base: nodes[0]}
	m.Nodes = nodes
	w, err := newWriter(t.Context(), &archive, key, m.Header, map[string][]byte{"stack/a": {'a'}})
	require.NoError(t, err)
	for _, node := range nodes {
		volume, data := t.TempDir(), "mnesia/"+topology.NodeName(node)
		require.NoError(t, os.MkdirAll(filepath.Join(volume, data), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(volume, data, "1.segment"), content, 0o600))
		require.NoError(t, os.Symlink("1.segment", filepath.Join(volume, data, "2")))
		require.NoError(t, readLocal(t.Context(), volume, data, func(h *tar.Header, content io.Reader) error {
			return w.addToVolume(node, h, content)
		}))
	}
	require.NoError(t, w.finish(&m))
	return archive.Bytes()
}

// forgery is an archive as an attacker writes it, with correct checksums and without the writer's checks.
type forgery struct {
	Manifest
	// files come before the volume, volume inside it, and trailing after the manifest.
	files, volume, trailing []tar.Header
	// contents are those of the entries by name. Other entries contain as many zeros as their size says.
	contents map[string]string
}

func (f forgery) tar(t testing.TB) []byte {
	var plain bytes.Buffer
	out, sums := tar.NewWriter(&plain), checksums{sums: map[string]uint32{}}
	contents := map[string]string{}
	maps.Copy(contents, f.contents)
	add := func(entries ...tar.Header) {
		for _, h := range entries {
			content := make([]byte, h.Size)
			if text, found := contents[h.Name]; found {
				content, h.Size = []byte(text), int64(len(text))
			}
			sums.begin(&h)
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
	f.Bytes, f.Checksums = sums.bytes, maps.Clone(sums.sums)
	addJSON(manifestFile, f.Manifest)
	add(f.trailing...)
	require.NoError(t, out.Close())
	return plain.Bytes()
}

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

func volumeEntries(t *testing.T, a *Archive, node string) []string {
	var volume bytes.Buffer
	require.NoError(t, a.copyVolume(node, &volume))
	var entries []string
	require.NoError(t, copyTar(&volume, "", func(h *tar.Header, from io.Reader) error {
		content, err := io.ReadAll(from)
		entries = append(entries, h.Name+": "+h.Linkname+string(content))
		return err
	}))
	return entries
}

func TestAnArchiveGivesBackItsFilesAndLinks(t *testing.T) {
	identity, temporary := newIdentity(t), t.TempDir()
	archive := writeArchive(t, KeyOf(identity), []byte("messages"), "a", "b", "c")
	t.Setenv("TMPDIR", temporary)
	inputs := map[string]io.Reader{"file": bytes.NewReader(archive), "pipe": bytes.NewBuffer(archive)}
	for name, from := range inputs {
		a, err := Open(t.Context(), from, identity)
		require.NoError(t, err, name)
		assert.Equal(t, map[string][]byte{"a": {'a'}}, a.StackFiles())
		for _, node := range []string{"b", "c", "a", "a", "c"} {
			data := "mnesia/rabbit@" + node
			assert.Equal(t, []string{data + ": ", data + "/1.segment: messages", data + "/2: 1.segment"},
				volumeEntries(t, a, node))
		}
		left, err := os.ReadDir(temporary)
		require.NoError(t, err)
		assert.Empty(t, left, "the copy of a pipe has no name")
		assert.NoError(t, a.Close())
	}
}

func TestNoDamageGoesUnnoticed(t *testing.T) {
	identity, content := newIdentity(t), make([]byte, 200<<10)
	_, _ = rand.Read(content)
	read := func(archive []byte, identity age.Identity) error {
		_, err := Open(t.Context(), bytes.NewReader(archive), identity)
		return err
	}
	whole := writeArchive(t, KeyOf(identity), content, "rabbit1")
	require.NoError(t, read(whole, identity))
	for at := len(whole) - 1; at >= 0; at -= 1 + at/20 {
		flipped := slices.Clone(whole)
		flipped[at] ^= 4
		assert.ErrorContains(t, read(flipped, identity), "damaged", "a bit at %d", at)
		assert.ErrorIs(t, read(whole[:at], identity), ErrDamaged, "cut at %d", at)
		assert.True(t, IsArchive(flipped[:4096]) && IsArchive(whole[:min(at, 4096)]), "at %d", at)
	}
	assert.ErrorContains(t, read(whole, newIdentity(t)), "another key")
	assert.False(t, IsArchive([]byte("queues:\n  - name: größe\n")))

	f := newForgery()
	f.files, f.contents = []tar.Header{{Name: "stack/a"}}, map[string]string{"stack/a": "before"}
	changed := bytes.Replace(f.tar(t), []byte("before"), []byte("after!"), 1)
	_, err := Open(t.Context(), encrypt(t, identity.Recipient(), newCompressor(t)(changed)), identity)
	assert.ErrorContains(t, err, "checksums")
}

func TestAnArchiveThatChangesAfterItWasVerifiedIsNoticed(t *testing.T) {
	identity, name := newIdentity(t), filepath.Join(t.TempDir(), "archive")
	require.NoError(t, os.WriteFile(name, writeArchive(t, KeyOf(identity), []byte("one"), "a"), 0o600))
	file, err := os.Open(name)
	require.NoError(t, err)
	defer file.Close()
	a, err := Open(t.Context(), file, identity)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(name, writeArchive(t, KeyOf(identity), []byte("two"), "a"), 0o600))
	assert.ErrorContains(t, a.copyVolume("a", io.Discard), "has changed since it was verified")
}

// forgeries returns archives that must be refused, by a part of the error.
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
	identity, compress := newIdentity(t), newCompressor(t)
	open := func(compressed []byte) error {
		_, err := Open(t.Context(), encrypt(t, identity.Recipient(), compressed), identity)
		return err
	}
	require.NoError(t, open(compress(newForgery().tar(t))))
	for want, f := range forgeries() {
		err := open(compress(f.tar(t)))
		assert.ErrorIs(t, err, ErrRefused, want)
		assert.ErrorContains(t, err, want)
	}

	large, many, dense := newForgery(), newForgery(), newForgery()
	large.files = []tar.Header{{Name: "stack/a", Size: maxFileBytes}}
	assert.ErrorContains(t, open(compress(large.tar(t))), "exceeds the limit of 96MiB")
	for i := range maxFiles {
		many.files = append(many.files, tar.Header{Name: fmt.Sprint("stack/", i)})
	}
	assert.ErrorContains(t, open(compress(many.tar(t))), "exceeds the limit of 1000 files")
	dense.files = []tar.Header{{Name: "stack/state.json"}}
	dense.contents = map[string]string{"stack/state.json": strings.Repeat("{},", maxJSONValues)}
	assert.ErrorContains(t, open(compress(dense.tar(t))), "too many values")
	// This is a zstd frame that asks for a window of 256 MiB.
	assert.ErrorContains(t, open([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, 18 << 3, 1, 0, 0}), "exceed")

	endless := io.MultiReader(strings.NewReader("age-encryption.org/v1\n-> "), zeros{})
	_, err := Open(t.Context(), endless, identity)
	assert.ErrorIs(t, err, ErrDamaged)
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func TestUnpackingDropsAttributes(t *testing.T) {
	identity, f := newIdentity(t), newForgery()
	f.volume = []tar.Header{{
		Name: "nodes/rabbit1/" + dataDirectory + "/a", Typeflag: tar.TypeDir, Mode: 0o2755,
		PAXRecords: map[string]string{"SCHILY.xattr.security.capability": "all"},
	}}
	a, err := Open(t.Context(), encrypt(t, identity.Recipient(), newCompressor(t)(f.tar(t))), identity)
	require.NoError(t, err)
	var volume bytes.Buffer
	require.NoError(t, a.copyVolume("rabbit1", &volume))
	assert.NotContains(t, volume.String(), "capability")
	assert.NotContains(t, volume.String(), "2755")
}

// FuzzOpen mutates the tar file inside an archive, because age rejects every change to the encrypted form.
// It repairs the checksums, so that mutations reach the code behind them.
func FuzzOpen(f *testing.F) {
	identity, compress := newIdentity(f), newCompressor(f)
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
		_, _ = Open(t.Context(), encrypt(t, identity.Recipient(), plain), identity) // as if it were compressed
		a, err := Open(t.Context(), encrypt(t, identity.Recipient(), compress(repair(plain))), identity)
		if err != nil {
			return
		}
		for name := range a.StackFiles() {
			require.True(t, filepath.IsLocal(name), name)
		}
		for _, node := range a.Nodes {
			var volume bytes.Buffer
			if err := a.copyVolume(node, &volume); err != nil {
				return
			}
			require.NoError(t, copyTar(&volume, "", func(h *tar.Header, _ io.Reader) error {
				target := strings.TrimPrefix(h.Linkname, topology.DataPath+"/")
				require.True(t, filepath.IsLocal(h.Name), h.Name)
				require.True(t, target == "" || filepath.IsLocal(target), h.Linkname)
				require.Zero(t, h.Mode&^0o777)
				return nil
			}))
		}
	})
}

// repair corrects the checksums of the tar headers, and replaces those in the manifest if it can.
func repair(plain []byte) []byte {
	plain = slices.Clone(plain)
	for block := range slices.Chunk(plain, 512) {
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
	in, out := tar.NewReader(bytes.NewReader(plain)), tar.NewWriter(&repaired)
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
			m.Bytes, m.Checksums = sums.bytes, sums.sums
			content, _ = json.Marshal(m)
			h.Size = int64(len(content))
		}
		sums.begin(h)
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

func TestOnlyThePrivateKeyGivesASignature(t *testing.T) {
	identity, other := newIdentity(t), newIdentity(t)
	public := identity.Recipient().String()
	for secret, signed := range map[string]bool{
		KeyOf(identity)[public]: true, "": false, KeyOf(other)[other.Recipient().String()]: false,
	} {
		a, err := Open(t.Context(), bytes.NewReader(writeArchive(t, Key{public: secret}, nil, "a")), identity)
		require.NoError(t, err)
		assert.Equal(t, signed, a.Signed)
		a.files["stack/a"] = []byte("changed")
		assert.False(t, isSigned(a.files, a.Signatures, []age.Identity{identity}))
	}
}

func TestTheKeyOfAnArchiveIsRecognizedWithoutThePrivateKey(t *testing.T) {
	key := KeyOf(newIdentity(t))
	archive := writeArchive(t, key, nil, "a")
	assert.False(t, Key{key.String(): ""}.IsForOtherKey(bytes.NewReader(archive)))
	assert.True(t, KeyOf(newIdentity(t)).IsForOtherKey(bytes.NewReader(archive)))
	assert.True(t, Key{}.IsForOtherKey(bytes.NewReader(archive)))
	assert.False(t, key.IsForOtherKey(strings.NewReader("")))
}

func TestTheStackRemembersItsKey(t *testing.T) {
	key := KeyOf(newIdentity(t)).With(Key{newIdentity(t).Recipient().String(): ""})
	o := Options{Key: func(current Key) (Key, error) { return current, nil }}
	found, err := o.chooseKey(fmt.Appendf(nil,
		`{"users": [{"name": "other", "tags": ["management"]}, {"name": "warren-backup-key", "tags": [%q, %q]}]}`,
		key.encode()[0], key.encode()[1]))
	require.NoError(t, err)
	assert.Equal(t, key, found)
}

func TestAnArchiveCannotChooseAnImageToPull(t *testing.T) {
	for image, pulled := range map[string]bool{
		"rabbitmq:4.3.6-management": true, "docker.io/library/rabbitmq:4.3": true, "warren/rabbitmq:4.3": false,
		"evil/rabbitmq:4.3": false, "rabbitmq:5000/evil": false, "rabbitmq.example.com/rabbitmq": false,
	} {
		h := Header{Image: image, ImageID: "id"}
		_, err := h.defaultImage(func(string) (bool, error) { return false, nil })
		assert.Equal(t, pulled, err == nil, image)
		found, err := h.defaultImage(func(reference string) (bool, error) { return reference == image, nil })
		require.NoError(t, err)
		assert.Equal(t, image, found)
	}
}

func TestAnArchiveMustFitOnTheDisk(t *testing.T) {
	identity := newIdentity(t)
	archive := writeArchive(t, KeyOf(identity), make([]byte, 10<<20), "a", "b")
	a, err := Open(t.Context(), bytes.NewReader(archive), identity)
	require.NoError(t, err)
	const free = bootSpace + 11<<20
	assert.NoError(t, a.checkRoom(free, []string{"a"}, 0))
	assert.ErrorContains(t, a.checkRoom(free+bootSpace, a.Nodes, 0), "unpacking the archive takes 289MB")
	assert.ErrorContains(t, a.checkRoom(free, []string{"a"}, 2e6), "2MB must stay free")
}
