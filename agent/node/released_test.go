package node

import (
	"testing"

	"warren/test/released"
)

func TestTheRepairHistoryKeepsItsKeys(t *testing.T) {
	released.AssertRecordIsKept(t, "repairs.json", new(repairHistory))
}
