package live

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// reportedRemovals returns the names of the items that a run reports as having left its files.
func (h *history) reportedRemovals(file string, options Options) (names []string) {
	h.t.Helper()
	desired := parse(h.t, file)
	plan := definitions.Diff(desired, h.state.Actual, h.state.Owned, nil)
	access, err := h.state.PlanAccess(desired, plan, options)
	require.NoError(h.t, err)
	for _, change := range plan.WithVerb(definitions.Remove) {
		if !access.IsExtra(change) {
			names = append(names, change.Name)
		}
	}
	return names
}

func TestTheItemsOfAnExtraFileHaveNotLeftTheStacksFiles(t *testing.T) {
	const (
		own   = "exchanges: [{name: own, type: direct}]"
		both  = "exchanges: [{name: own, type: direct}, {name: extra, type: direct}]"
		empty = "exchanges: []"
	)
	stack := Options{WholeStack: true}
	h := newHistory(t)
	h.mustDeploy(own, "")
	_, err := h.apply(both, Options{Files: []string{"extra.yaml"}})
	require.NoError(t, err)

	assert.Empty(t, h.reportedRemovals(own, stack))
	assert.Equal(t, []string{"own"}, h.reportedRemovals(empty, stack), "the extra file has only repeated it")
	assert.Equal(t, []string{"extra"}, h.reportedRemovals(own, Options{WholeStack: true, Prune: true}))
	assert.Equal(t, []string{"extra"}, h.reportedRemovals(own, Options{Files: []string{"extra.yaml"}}))

	h.mustDeploy(own, "")
	assert.Empty(t, h.broker.changes, "the deployment has nothing to record")
	assert.Empty(t, h.reportedRemovals(own, stack))

	h.mustDeploy(both, "")
	assert.Equal(t, []string{"extra"}, h.reportedRemovals(own, stack), "it has been in the stack's files")
}
