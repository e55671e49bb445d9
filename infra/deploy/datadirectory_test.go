package deploy

import (
	"testing"

	"warren/test/released"
)

func TestTheRecordOfAnUnfinishedDestroyKeepsItsKeys(t *testing.T) {
	released.AssertRecordIsKept(t, "directories.json", new(directoryRecord))
}
