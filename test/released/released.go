// Package released contains what Warren 0.1.0 (commit 2e5574fa) stored, and the programs that were written
// for it. Every later version must open these files and compile these programs.
//
// Never regenerate or edit the files in testdata. If a test fails, change the product. They are:
//
//	project/          a project from `warren init`, with more queues and with secret settings
//	state.json.gz     the stack's exported Pulumi state
//	output.json       the output of `warren output --json`
//	definitions.json  RabbitMQ's export of the definitions, with the record warren_application
//	throwaway.warren  a backup with a classic queue, a quorum queue and a stream, and its key
//	history.jsonl.gz  a history from `warren verify`
//	records/          a value of each stored type with every field set, and the keys of the project's files
//	component/        the example of a Pulumi program
//	examples/         the other example programs, and under api/ the examples of the supported packages
//
// All passwords, keys and certificates in these files are throwaway secrets that protect nothing. The
// passphrase of the state is [Passphrase]. The client examples import their own helper by its path here.
package released

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	// Commit is the commit that wrote the files.
	Commit = "2e5574fa"
	// Stack is the name of the stack that the files describe.
	Stack = "throwaway"
	// Passphrase encrypts the secrets in the stack's file and in its state.
	Passphrase = "throwaway-passphrase"
)

// Messages is the number of messages that each queue has in the backup.
var Messages = map[string]int{"orders": 30, "invoices": 20, "events": 10, "dead-letters": 0}

// Path returns the absolute path of a file in testdata. The working directory must be in the repository.
func Path(t *testing.T, name string) string {
	t.Helper()
	dir, err := os.Getwd()
	require.NoError(t, err)
	for {
		testdata := filepath.Join(dir, "test", "released", "testdata")
		if _, err := os.Stat(testdata); err == nil {
			return filepath.Join(testdata, name)
		}
		require.NotEqual(t, dir, filepath.Dir(dir), "the working directory is not in the repository")
		dir = filepath.Dir(dir)
	}
}

// Read returns the content of a file in testdata.
func Read(t *testing.T, name string) []byte {
	t.Helper()
	text, err := os.ReadFile(Path(t, name))
	require.NoError(t, err)
	return text
}

// AssertRecordIsKept decodes a JSON file in testdata/records into record, which is a pointer, and asserts
// that the record still contains everything in the file.
func AssertRecordIsKept(t *testing.T, name string, record any) {
	t.Helper()
	stored := Read(t, filepath.Join("records", name))
	require.NoError(t, json.Unmarshal(stored, record))
	AssertEncodes(t, stored, record)
}

// AssertEncodes asserts that the JSON encoding of a value has every key and value of the stored JSON text. It
// may have additional keys.
func AssertEncodes(t *testing.T, stored []byte, value any) {
	t.Helper()
	encoded, err := json.Marshal(value)
	require.NoError(t, err)
	var want, got any
	require.NoError(t, json.Unmarshal(stored, &want))
	require.NoError(t, json.Unmarshal(encoded, &got))
	assert.Equal(t, want, withoutNewKeys(got, want))
}

// withoutNewKeys removes from a decoded JSON value the keys that the old value does not have.
func withoutNewKeys(value, old any) any {
	switch value := value.(type) {
	case map[string]any:
		oldFields, _ := old.(map[string]any)
		for key, field := range value {
			if oldField, isOld := oldFields[key]; isOld {
				value[key] = withoutNewKeys(field, oldField)
			} else {
				delete(value, key)
			}
		}
	case []any:
		oldElements, _ := old.([]any)
		for i := range min(len(value), len(oldElements)) {
			value[i] = withoutNewKeys(value[i], oldElements[i])
		}
	}
	return value
}
