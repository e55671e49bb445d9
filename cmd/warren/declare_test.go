package main

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

func TestCheckFailsOnDrift(t *testing.T) {
	id := definitions.ID{Kind: definitions.Policy, VHost: "/", Name: "p"}
	plan := definitions.Plan{
		Changes: []definitions.Change{{ID: id, Verb: definitions.Update,
			Differences: []definitions.Difference{{Property: "max-length", Want: "6", Found: "5"}}}},
		// Present lists the definitions that already match the files. The report only counts them, so the same ID
		// can serve here.
		Present: []definitions.ID{id},
	}
	var text bytes.Buffer
	require.ErrorIs(t, (&options{}).reportDrift(&text, plan, nil), errDrift)
	assert.Equal(t, "update   policy p in vhost /\n         max-length: 5, wanted 6\n"+
		"1 up to date, 1 to update\n", text.String())

	text.Reset()
	require.ErrorIs(t, (&options{json: true}).reportDrift(&text, plan, nil), errDrift)
	var drifts []map[string]any
	require.NoError(t, json.Unmarshal(text.Bytes(), &drifts))
	assert.Equal(t, "policy", drifts[0]["kind"])
	assert.Equal(t, "update", drifts[0]["action"])

	text.Reset()
	require.NoError(t, (&options{json: true}).reportDrift(&text, definitions.Plan{}, nil))
	assert.Equal(t, "[]\n", text.String())
}

func TestCheckFailsOnAForeignItem(t *testing.T) {
	user := definitions.Override{ID: definitions.ID{Kind: definitions.User, Name: "x\x1b[2J"}, Reason: "is bad"}
	var text bytes.Buffer
	err := (&options{}).reportDrift(&text, definitions.Plan{}, []definitions.Override{user})
	require.ErrorIs(t, err, errOverrides)
	assert.Contains(t, text.String(), `foreign  user x\x1b[2J: is bad`)
}

func TestNoResultsArePrintedAsAnEmptyJSONList(t *testing.T) {
	var out bytes.Buffer
	require.NoError(t, (&options{json: true}).printResults(&out, nil))
	assert.JSONEq(t, "[]", out.String())
}
