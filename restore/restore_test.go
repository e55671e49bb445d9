package restore

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/backup/archive"
)

func TestQueuesOfAnUnsignedArchiveNeedTrust(t *testing.T) {
	distrust := func(string) error { return assert.AnError }
	err := Queues(t.Context(), (&archive.Archive{}), nil,
		QueueSelection{VHost: "/", Names: []string{"orders"}}, distrust, Options{})
	assert.ErrorIs(t, err, assert.AnError)
}

func TestAStackIsOnlyRestoredUnderItsOwnName(t *testing.T) {
	a := &archive.Archive{Manifest: archive.Manifest{Header: archive.Header{Stack: "prod"}}}
	require.NoError(t, CheckStack(a, "acme/rabbit/prod"))
	err := Stack(t.Context(), a, nil, Options{Stack: "dev"})
	assert.ErrorContains(t, err, "belongs to stack prod")
}

type silentPrinter struct{ Printer }

func (silentPrinter) PrintReport(Report) error { return nil }

func TestMissingMessagesFailARestoreWhateverThePrinterReturns(t *testing.T) {
	o := Options{Printer: silentPrinter{}}
	require.NoError(t, o.conclude(Report{}))
	assert.ErrorIs(t, o.conclude(Report{Counts: []Count{{Problems: []string{"1 is missing"}}}}), ErrUnaccounted)
}
