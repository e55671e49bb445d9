package definitions

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"warren/topology"
)

// aliasBomb returns a file with levels of maps that each refer to the previous level nine times.
func aliasBomb(leaf string, levels int) string {
	var file strings.Builder
	fmt.Fprintf(&file, "l0: &l0 %s\n", leaf)
	for level := 1; level <= levels; level++ {
		fmt.Fprintf(&file, "l%d: &l%d {", level, level)
		for key := range 9 {
			fmt.Fprintf(&file, "k%d: *l%d, ", key, level-1)
		}
		file.WriteString("}\n")
	}
	return file.String()
}

func TestAFileBeyondALimitIsRefusedCheaply(t *testing.T) {
	for name, tc := range map[string]struct{ file, want string }{
		"aliases of aliases":     {aliasBomb("x", 9), "expands to more than 4000000 values"},
		"aliases of a long text": {aliasBomb(strings.Repeat("x", 1<<20), 2), "or 32 MiB"},
		"deep JSON":              {strings.Repeat("[", 100) + strings.Repeat("]", 100), "nested more than 64"},
		"tiny values":            {"[" + strings.Repeat("0,", maxValues+1) + "0]", "has more than 4000000 values"},
		"a large file":           {strings.Repeat(" ", maxFileSize+1), "is larger than 32 MiB"},
	} {
		source := Source{Name: "app.yaml", Text: []byte(tc.file)}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Parse(Target{}, source)
		runtime.ReadMemStats(&after)
		assert.ErrorContains(t, err, tc.want, name)
		assert.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(64<<20), name)
	}
}

func TestAnEndlessFileIsReadOnlyUpToTheLimit(t *testing.T) {
	text, err := ReadAll(rand.NewChaCha8([32]byte{}))
	require.NoError(t, err)
	assert.Len(t, text, maxFileSize+1)
}

func TestAFileJustBelowTheLimitsIsAccepted(t *testing.T) {
	if testing.Short() {
		t.Skip("this test parses 32 MiB; `make test FULL=1` runs it")
	}
	const queues = 100_000
	var declared, bound []string
	for i := range queues {
		declared = append(declared, fmt.Sprintf(`{"name":"orders-%d","vhost":"/","durable":true,`+
			`"auto_delete":false,"arguments":{"x-queue-type":"quorum"}}`, i))
		bound = append(bound, fmt.Sprintf(`{"source":"amq.direct","vhost":"/","destination":"orders-%d",`+
			`"destination_type":"queue","routing_key":"%d","arguments":{}}`, i, i))
	}
	text := fmt.Appendf(nil, `{"queues":[%s],"bindings":[%s]}`, strings.Join(declared, ","),
		strings.Join(bound, ","))
	text = append(text, bytes.Repeat([]byte(" "), maxFileSize-len(text))...)

	app, err := Parse(Target{}, Source{Name: "export.json", Text: text})
	require.NoError(t, err)
	assert.Len(t, app.OfKind(Queue), queues)
	assert.Len(t, app.OfKind(Binding), queues)
}

// sampleFiles returns real definitions files and exports.
func sampleFiles(t testing.TB) (files [][]byte) {
	for _, pattern := range []string{"../examples/application/*.yaml", "testdata/*.json"} {
		names, err := filepath.Glob(pattern)
		require.NoError(t, err)
		for _, name := range names {
			text, err := os.ReadFile(name)
			require.NoError(t, err)
			files = append(files, text)
		}
	}
	require.NotEmpty(t, files)
	return append(files, []byte("queues:\n- &q {name: a, arguments: {x: [1, {y: z}]}}\n- {<<: *q, name: b}\n"))
}

// checkReaders asserts that each reader either accepts the text or explains why not.
func checkReaders(t require.TestingT, text []byte) {
	app, err := Parse(Target{}, Source{Name: "app.yaml", Text: text})
	require.NotEqual(t, app == nil, err == nil)
	if app != nil {
		_ = app.Lint(Target{}.Series, app.Items)
	}
	app, _, err = ParseExport(Source{Name: "export.json", Text: text}, "")
	require.NotEqual(t, app == nil, err == nil)
}

func TestDamagedFilesCrashNoReader(t *testing.T) {
	files := sampleFiles(t)
	insertions := []string{"", "null", "[]", "{}", "0", `""`, "&a ", "*a", "<<: ", "\n", ",", ": ", "\xff"}
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.SampledFrom(files).Draw(t, "file")
		from := rapid.IntRange(0, len(text)).Draw(t, "from")
		to := rapid.IntRange(from, min(from+40, len(text))).Draw(t, "to")
		inserted := rapid.SampledFrom(insertions).Draw(t, "inserted")
		checkReaders(t, fmt.Appendf(nil, "%s%s%s", text[:from], inserted, text[to:]))
	})
}

func FuzzParse(f *testing.F) {
	for _, file := range sampleFiles(f) {
		f.Add(file)
	}
	f.Fuzz(func(t *testing.T, text []byte) { checkReaders(t, text) })
}

// No entry has fewer values than a queue with only a name, so such queues make the largest record. RabbitMQ
// limits its size both as JSON and as an Erlang term.
func TestTheRecordOfTheLargestFileFits(t *testing.T) {
	const valuesPerEntry = 3
	id := ID{Kind: Queue, VHost: topology.DefaultVirtualHost}
	asJSON := len(Canonical(ownedEntry{ID: id}) + ",")
	const header = 5 // A map and each of its three keys and values have a tag and a length.
	asTerm := 7*header + len("kind"+"vhost"+"name") + len(id.Kind) + len(id.VHost)
	assert.Less(t, maxValues/valuesPerEntry*max(asJSON, asTerm)+maxFileSize, topology.MaxRecordBytes)
}
