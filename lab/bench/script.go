package bench

import (
	"fmt"
	"strings"
)

// ScriptError is the error of a script with the end of what it said.
func ScriptError(script string, err error, said string) error {
	const most = 500
	said = strings.TrimSpace(said)
	if len(said) > most {
		said = "..." + said[len(said)-most:]
	}
	return fmt.Errorf("%s: %w: %s", script, err, said)
}
