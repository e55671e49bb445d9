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

func TestList(t *testing.T) {
	assert.Empty(t, english.List([]int{}))
	assert.Equal(t, "1", english.List([]int{1}))
	assert.Equal(t, "1, 2 and 3", english.List([]int{1, 2, 3}))
}

func TestTruncate(t *testing.T) {
	assert.Equal(t, []string{"1", "2"}, english.Truncate([]int{1, 2}, 2))
	assert.Equal(t, []string{"1", "2", "and 1 more"}, english.Truncate([]int{1, 2, 3}, 2))
}

func TestBytes(t *testing.T) {
	assert.Equal(t, "512 B", english.Bytes(512))
	assert.Equal(t, "1.5 KiB", english.Bytes(1536))
	assert.Equal(t, "14.1 GiB", english.Bytes(15165901209))
	assert.Equal(t, "909.5 TiB", english.Bytes(1e15))
}
