package terminal

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestShellJoin(t *testing.T) {
	assert.Equal(t, `rabbitmqctl / '' 'a b' 'it'\''s' $'\x1b[2J\'\xff'`,
		ShellJoin("rabbitmqctl", "/", "", "a b", "it's", "\x1b[2J'\xff"))
}
