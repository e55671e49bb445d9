package english_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/english"
)

func TestPlural(t *testing.T) {
	assert.Equal(t, "0 nodes", english.Plural(0, "node"))
	assert.Equal(t, "1 policy", english.Plural(1, "policy"))
	assert.Equal(t, "2 policies", english.Plural(2, "policy"))
}
