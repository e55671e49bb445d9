package terminal

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestShellJoin(t *testing.T) {
	// The last argument contains a terminal escape sequence, a quote and invalid UTF-8, so it needs the $'...'
	// form.
	assert.Equal(t, `rabbitmqctl / '' 'a b' 'it'\''s' $'\x1b[2J\'\xff'`,
		ShellJoin("rabbitmqctl", "/", "", "a b", "it's", "\x1b[2J'\xff"))
}

func TestANameIsNotTakenForAnOption(t *testing.T) {
	assert.Equal(t, "c --vhost=-v --user u --quiet", ShellJoin("c", "--vhost", "-v", "--user", "u", "--quiet"))
	assert.Equal(t, []string{"a", "b"}, Operands("a", "b"))
	assert.Equal(t, []string{"--", "a", "-b"}, Operands("a", "-b"))
}
