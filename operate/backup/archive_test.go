package backup

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"slices"
	"testing"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/agent/plan"
)

// archiveOf returns an archive of one volume, which has a file and a symbolic link to it.
func archiveOf(t *testing.T, key *age.X25519Identity, content []byte, change func(*writer)) []byte {
	var archive bytes.Buffer
	volume := t.TempDir()
	require.NoError(t, errors.Join(os.Mkdir(volume+"/mnesia", 0o700),
		os.WriteFile(volume+"/mnesia/1.segment", content, 0o600), os.Symlink("1.segment", volume+"/mnesia/2")))
	m := Manifest{Header: Header{Format: format, Nodes: []string{"rabbit1"}}}
	w, err := newWriter(t.Context(), &archive, []age.Recipient{key.Recipient()}, m.Header,
		map[string][]byte{"stack/a": {'a'}})
	require.NoError(t, err)
	require.NoError(t, readLocal(t.Context(), volume, "mnesia", func(h *tar.Header, content io.Reader) error {
		return w.addToVolume("rabbit1", h, content)
	}))
	change(w)
	require.NoError(t, w.finish(&m))
	return archive.Bytes()
}

func newKey(t *testing.T) *age.X25519Identity {
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	return key
}

func TestAnArchiveGivesBackItsFilesAndLinks(t *testing.T) {
	key := newKey(t)
	a, err := Open(bytes.NewReader(archiveOf(t, key, []byte("messages"), func(*writer) {})), key)
	require.NoError(t, err)
	assert.Equal(t, map[string][]byte{"a": {'a'}}, a.StackFiles())
	var volume bytes.Buffer
	require.NoError(t, a.copyVolume("rabbit1", &volume))
	var entries []string
	require.NoError(t, copyTar(&volume, "", func(h *tar.Header, from io.Reader) error {
		content, err := io.ReadAll(from)
		entries = append(entries, h.Name+": "+h.Linkname+string(content))
		return err
	}))
	assert.Equal(t, []string{"mnesia: ", "mnesia/1.segment: messages", "mnesia/2: 1.segment"}, entries)
	_, err = a.Verify()
	assert.NoError(t, err)
}

func TestNoDamageGoesUnnoticed(t *testing.T) {
	key, content := newKey(t), make([]byte, 200<<10)
	_, _ = rand.Read(content)
	read := func(archive []byte, key age.Identity) error {
		a, err := Open(bytes.NewReader(archive), key)
		if err == nil {
			_, err = a.Verify()
		}
		return err
	}
	whole := archiveOf(t, key, content, func(*writer) {})
	require.NoError(t, read(whole, key))
	for at := len(whole) - 1; at >= 0; at -= 1 + at/20 {
		flipped := slices.Clone(whole)
		flipped[at] ^= 4
		assert.ErrorContains(t, read(flipped, key), "damaged", "a bit at %d", at)
		assert.ErrorIs(t, read(whole[:at], key), ErrDamaged, "cut at %d", at)
		assert.True(t, IsArchive(flipped[:4096]) && IsArchive(whole[:min(at, 4096)]), "at %d", at)
	}
	assert.ErrorContains(t, read(whole, newKey(t)), "another key")
	assert.ErrorContains(t, read(archiveOf(t, key, nil, func(w *writer) { w.sums["nodes/rabbit1"]++ }), key),
		"checksums")
	assert.ErrorContains(t, read(archiveOf(t, key, nil, func(w *writer) { _ = w.addFile("../x", nil) }), key),
		`"../x"`)
	assert.False(t, IsArchive([]byte("queues:\n  - name: größe\n")))
}

func TestAnImageMustBeOfTheSeriesAndNoOlder(t *testing.T) {
	for version, fits := range map[string]bool{
		"4.3.6": true, "4.3.10": true, "4.3.5": false, "4.2.9": false, "4.4.6": false, "": false,
	} {
		assert.Equal(t, fits, Header{RabbitMQ: "4.3.6"}.checkVersion("image", version) == nil, version)
	}
}

func queueOn(name, node string, term, index int64, messages int) Queue {
	return Queue{
		QueueID: plan.QueueID{VHost: "/", Name: name}, Node: node, Position: Position{term, index},
		Messages: messages,
	}
}

func TestARehearsalFindsWhatIsMissing(t *testing.T) {
	want := queueOn("q", "a", 1, 10, 5)
	draining := want
	draining.Draining = true
	for name, test := range map[string]struct {
		want    Queue
		found   replica
		problem string
	}{
		"the same":       {want, replica{Queue: want, Held: true}, ""},
		"more came":      {want, replica{Queue: queueOn("q", "a", 1, 12, 7), Held: true}, ""},
		"some were used": {draining, replica{Queue: queueOn("q", "a", 1, 12, 1), Held: true}, ""},
		"some are gone":  {want, replica{Queue: queueOn("q", "a", 1, 10, 4), Held: true}, "messages are missing"},
		"behind":         {draining, replica{Queue: queueOn("q", "a", 1, 9, 5), Held: true}, "behind"},
		"not there":      {want, replica{Queue: want}, "it is missing"},
	} {
		report := compare(Manifest{Queues: []Queue{test.want}}, survey{Queues: []replica{test.found}})
		assert.Contains(t, report.Counts[0].Problem, test.problem, name)
		assert.Equal(t, test.problem == "", report.Err() == nil, name)
	}
	for expired, enough := range []bool{false, false, true} {
		found := survey{Expired: expired, Queues: []replica{{Queue: queueOn("q", "a", 1, 10, 3), Held: true}}}
		assert.Equal(t, enough, compare(Manifest{Queues: []Queue{want}}, found).Err() == nil, "%d expired", expired)
	}
}

func TestEachQueueGetsTheReplicaThatHasMost(t *testing.T) {
	held := func(q Queue, members ...string) replica { return replica{Queue: q, Held: true, Members: members} }
	base, queues, lacks := choose(map[string]survey{
		"a": {Metadata: Position{3, 90}, Queues: []replica{
			held(queueOn("longer", "a", 2, 50, 0), "a", "b", "c"),
			held(queueOn("newer", "a", 2, 99, 0), "a", "b", "c"),
			held(queueOn("alone", "a", 1, 5, 0), "a", "c", "d"), held(queueOn("moved", "a", 1, 5, 0), "a", "c", "d"),
		}},
		"b": {Metadata: Position{4, 80}, Queues: []replica{
			held(queueOn("longer", "b", 2, 40, 0), "a", "b", "c"),
			held(queueOn("newer", "b", 3, 60, 0), "a", "b", "c"),
			{Queue: queueOn("alone", "b", 0, 0, 0), Members: []string{"a", "c", "d"}},
			{Queue: queueOn("moved", "b", 0, 0, 0), Members: []string{"c", "d", "e"}},
		}},
	})
	assert.Equal(t, "b", base)
	assert.Equal(t, []Queue{
		queueOn("alone", "a", 1, 5, 0), queueOn("longer", "a", 2, 50, 0), queueOn("newer", "b", 3, 60, 0),
	}, queues)
	assert.Contains(t, lacks[0], `without a replica that is left: "moved" in /.`)
	assert.Contains(t, lacks[1], `if any, of "alone" in /.`)
}
